"""
`--sandbox` with Anthropic's sandbox-runtime: Seatbelt on macOS, and bubblewrap on Linux.

It filters paths and cannot remap them, so a command has the paths of the `--wrap` contract, and
`HOME` and `TMPDIR` point into its room. The tool's own proxy allows nothing; the worker's applies.
"""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import shutil
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from attrs import define, field, frozen

from mesh.core.errors import Precondition
from mesh.storage.home import HIDDEN_HOME
from mesh.worker.confinement import Cell
from mesh.worker.git.clones.process import Git
from mesh.worker.sandbox import launcher, ports
from mesh.worker.sandbox.git_view import config_text, git_settings
from mesh.worker.sandbox.sandbox import Room, RoomCell, signal_code
from mesh.worker.sandbox.visibility import java_options, proxy_variables
from mesh.worker.sandbox.wrapper import Wrapper, link_into

_INSTALL: Final = (
    "install Node.js 22.12 or later, then: npm install -g @anthropic-ai/sandbox-runtime; on Linux "
    "it needs bubblewrap, socat and ripgrep too"
)
#: Where a Mac has its users' files. The rest is the system, which programs need in unknown places.
_MAC_PRIVATE: Final = ("/Users", "/Volumes", "/private/tmp", "/private/var/folders")
#: Writable for every command of this tool, unless it is denied.
_SHARED: Final = ("/tmp/claude", "/private/tmp/claude")  # noqa: S108
#: The tool exits with 0 if its child dies of SIGTERM, so success must leave the file `$0`.
_OUTER: Final = ("/bin/sh", "-c", '"$@" || exit; [ -e "$0" ] || exit 143')
_INNER: Final = ("/bin/sh", "-c", '"$@" && : > "$0"')
_LINKS: Final = ".mesh-links"
#: The profile denies the system's service for certificates, so programs must read them from a file.
_MAC_TLS: Final = {"SSL_CERT_FILE": "/etc/ssl/cert.pem", "PIP_USE_DEPRECATED": "legacy-certs"}
_SECRET_SETTING: Final = re.compile(r"https?://[^/\s]*(:[^/\s]*|[^/\s]{20})@|\.extraheader\n")


def find_srt(folder: Path) -> str:
    """Return the tool's path. Raises Precondition if it cannot confine commands of this clone."""
    if (program := shutil.which("srt")) is None:
        raise Precondition(
            "the sandbox needs sandbox-runtime, and srt is not on PATH", hint=_INSTALL
        )
    for entry in Git(folder).run("config", "--local", "-z", "-l").output.split("\0"):
        if _SECRET_SETTING.search(entry):
            section = entry.partition(".")[0]
            raise Precondition(
                f"a `{section}` setting in this clone's git configuration holds a login, and "
                "sandbox-runtime cannot hide that file",
                hint="move the login to a credential helper, or the setting to ~/.gitconfig",
            )
    return program


@define(eq=False)
class Srt(Wrapper):
    """Confines commands with the `srt` at *prefix*."""

    #: On macOS, whether commands may listen, which opens all of this machine's ports to them.
    allows_binding: bool = False
    #: On macOS, whether commands may ask the system to verify certificates, as Go must.
    allows_trust: bool = field(default=False, kw_only=True)
    is_mac: bool = sys.platform == "darwin"

    briefing = (
        "You work in a sandbox: only this folder, $TMPDIR and ~/.cache are writable, and only "
        "listed hosts are reachable. Use no git stash and no other branch. If you need something "
        "that the sandbox refuses, say so instead of working around it."
    )

    @property
    def is_tested(self) -> bool:
        return True

    @property
    def shares_ports(self) -> bool:
        return self.is_mac and self.allows_binding

    def failure(self, output: str) -> Precondition:
        return Precondition(f"sandbox-runtime cannot start: {output}", hint=_INSTALL)

    def _cache(self, room: Room) -> Path:
        # The lasting one would be inside a folder that must be read-only.
        is_inside = room.layout is not None and room.layout.common.is_relative_to(room.top)
        return room.files / "cache" if is_inside else room.cache()

    def describe(self, room: Room) -> dict[str, list[str]]:
        paths = super().describe(room)
        layout = room.layout
        read = paths["read"]
        write = [*paths["write"], str(room.files / "tmp")]
        if layout is not None and (layout.is_users or not layout.is_linked):
            # The user's own git obeys files that could be created there.
            read.append(str(layout.directory))
            write = [path for path in write if not Path(path).is_relative_to(layout.common)]
            write.append(str(self._cache(room)))
        elif layout is not None:
            read.append(str(layout.common / "objects/pack"))
        return {"read": read, "write": write}

    def _furnish(self, room: Room) -> Cell:
        self._prepare_git(room)
        for folder in (room.home, room.files / "tmp", room.files / "srt", self._cache(room)):
            folder.mkdir(exist_ok=True)
        self._furnish_home(room)
        if not self.is_mac:
            return _Cell(room, self, ports.PROXY_PORT, ports.serve(room))
        # A Mac has one loopback interface, so the worker listens there itself.
        listener = socket.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        room.proxy.relay.serve(listener, room.proxy.handle)
        return _Cell(room, self, port, "")

    def _furnish_home(self, room: Room) -> None:
        self.surroundings.furnish(home=room.home, cache=self._cache(room))
        (room.home / ".cache").symlink_to(self._cache(room))
        if room.layout is not None:
            # They apply to this clone only, and not to repositories that its tests create.
            included = room.home / ".gitconfig-clone"
            included.write_bytes(os.fsencode(config_text(git_settings(room.layout.top))))
            pattern = re.sub(r"[][*?\\]", r"\\\g<0>", str(room.layout.directory))
            rule = config_text([(f"includeIf.gitdir:{pattern}.path", str(included))])
            (room.home / ".gitconfig").write_bytes(os.fsencode(rule))
        self._link_settings(room)
        self._link_programs(room)
        home = Path.home().resolve()
        paths = self.describe(room)
        for path in sorted(map(Path, (*paths["read"], *paths["write"]))):
            if home in path.parents:
                link_into(room.home, path.relative_to(home), path.resolve())

    def _link_programs(self, room: Room) -> None:
        """Repeat each hidden link on PATH in the private home: the tool allows only real paths."""
        seen = self.surroundings.visibility(room.top)
        folders = {Path(os.path.realpath(folder)) for folder in os.get_exec_path()}
        for link in seen.links:
            if link.parent in folders and seen.access(link) in {None, "hidden"}:
                link_into(room.home, Path(f"{_LINKS}{link}"), link.resolve())

    def settings(self, room: Room, port: int, more: Sequence[Path] = ()) -> dict[str, Any]:
        """Return the tool's settings for a command whose proxy is at *port*."""
        paths = self.describe(room)
        seen = self.surroundings.visibility(room.top)
        write = [*map(Path, paths["write"]), *more]
        read = [*map(Path, paths["read"]), *write]
        if not self.is_mac:
            read += [*seen.paths("read"), room.files / ports.SOCKET]
        # A denial beats an allowance below it, so only those inside a writable folder are listed.
        locked = [
            Path(path) for path in paths["read"] if not set(write).isdisjoint(Path(path).parents)
        ]
        hidden = [*map(Path, _MAC_PRIVATE if self.is_mac else ("/",)), *seen.paths("hidden")]
        network: dict[str, Any] = {"allowedDomains": [], "deniedDomains": []}
        if self.is_mac:
            # A folder with a denied name in it cannot be replaced by a link to somewhere else.
            locked += [path / ".mesh-pinned" for path in write if path.is_dir()]
            network["allowUnixSockets"] = [str(room.files / "mesh"), str(room.files / "tmp")]
            network["allowLocalPorts"] = [port, *(rule.port for rule in ports.listed(room))]
            network["allowLocalBinding"] = self.allows_binding
        else:
            # A readable folder covers the writable ones in it, unless they are mounted again.
            hidden += [path for path in write if not set(read).isdisjoint(path.parents)]
            # There it is all or nothing. The machine's sockets are in hidden folders.
            network["allowAllUnixSockets"] = True
        lists = {
            "denyRead": hidden,
            "allowRead": [path for path in read if path.exists()],
            "allowWrite": write,
            "denyWrite": [*locked, *map(Path, _SHARED), self.home.path],
        }
        found = {"network": network, "filesystem": {k: _literal(v) for k, v in lists.items()}}
        return {**found, "enableWeakerNetworkIsolation": True} if self.allows_trust else found

    def variables(self, room: Room, full: Mapping[str, str], port: int) -> dict[str, str]:
        passed = self._environment(room, full)
        if room.proxy.rules:
            # Seatbelt does not take Java's IPv6 form of the loopback address for local.
            options = (passed.get("JAVA_TOOL_OPTIONS"), "-Djava.net.preferIPv4Stack=true")
            passed["JAVA_TOOL_OPTIONS"] = " ".join(filter(None, (*options, java_options(port))))
        # A link in a hidden folder leads nowhere.
        folders = (os.path.realpath(p) if p[:1] == "/" else p for p in os.get_exec_path(passed))
        path = (p for f in folders for p in (*filter(os.path.isdir, [_twin(room, f)]), f))
        return {
            **(_MAC_TLS if self.is_mac else {}),
            **self.surroundings.variables(self._cache(room)),
            **passed,
            **proxy_variables(port),
            "PATH": os.pathsep.join(path),
            "PWD": str(room.folder),
            "HOME": str(room.home),
            "MESH_HOME": str(room.files / "mesh"),
            HIDDEN_HOME: str(self.home.path),
            "XDG_CACHE_HOME": str(self._cache(room)),
            "GIT_CONFIG_NOSYSTEM": "1",
            # Claude Code ignores TMPDIR on macOS.
            **dict.fromkeys(("TMPDIR", "CLAUDE_CODE_TMPDIR"), str(room.files / "tmp")),
            # So does zsh, for here-documents.
            "TMPPREFIX": str(room.files / "tmp/zsh"),
        }


def _twin(room: Room, path: str) -> str:
    """Return where `_link_programs` would repeat *path*."""
    return f"{room.home / _LINKS}{path}"


def _literal(paths: Sequence[Path]) -> list[dict[str, object]]:
    """Return *paths* in the form in which brackets and stars are no patterns."""
    return [{"path": path, "literal": True} for path in dict.fromkeys(map(os.path.realpath, paths))]


@frozen
class _Cell(RoomCell):
    sandbox: Srt
    port: int
    #: Where the launcher listens.
    addresses: str

    def command(
        self, argv: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[Sequence[str], Mapping[str, str]]:
        room = self.room
        sandbox = self.sandbox
        name = secrets.token_hex(4)
        own = room.files / "srt"
        success = str(room.files / "mesh" / name)
        index = environment.get("GIT_INDEX_FILE") if room.git else None
        settings = sandbox.settings(room, self.port, [Path(index).parent] if index else [])
        # The tool runs unconfined, and so must find no program that a command can write.
        writable = [entry["path"] for entry in settings["filesystem"]["allowWrite"]]
        folders = [os.path.realpath(folder) for folder in os.get_exec_path() if folder[:1] == "/"]
        path = os.pathsep.join(f for f in folders if not any(map(Path(f).is_relative_to, writable)))
        if not sandbox.is_mac and (bubblewrap := shutil.which("bwrap", path=path)):
            # If bubblewrap died of SIGTERM, the command would have no time to clean up. It also
            # dies with its parent, so this shell stays between it and the tool.
            script = own / f"bwrap-{name}"
            script.write_text(f'#!/bin/sh\ntrap "" TERM; {shlex.quote(bubblewrap)} "$@"; exit\n')
            script.chmod(0o700)
            settings["bwrapPath"] = str(script)
        (file := own / f"{name}.json").write_text(json.dumps(settings))
        # In its working folder the tool creates files, such as .bashrc, which would be committed.
        tool = ("/bin/sh", "-c", 'cd "$0" && exec "$@"', str(own), sandbox.prefix, "-s", str(file))
        inner = (*_INNER, success, *ports.launcher(room.files / ports.SOCKET, self.addresses))
        # A program may also be named by the whole path of a hidden link.
        argv = [os.path.realpath(w) if os.path.islink(_twin(room, w)) else w for w in argv]  # noqa: PTH114
        cell = [str(room.folder), argv, sandbox.variables(room, environment, self.port)]
        outer = {
            "PATH": path,
            "HOME": str(own),
            "TMPDIR": str(own),
            launcher.CELL: json.dumps(cell),
        }
        return (*_OUTER, success, *tool, "--", *inner), outer

    def exit_code(self, code: int) -> int:
        return signal_code(code)
