"""`--sandbox`: cells that bubblewrap builds from nothing."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from attrs import define, field, frozen

from mesh.core.errors import Precondition
from mesh.features.processes.bubblewrap import Mount, mount_options
from mesh.worker.confinement import Cell
from mesh.worker.git.clones.process import GIT, Git
from mesh.worker.sandbox import mounts, ports
from mesh.worker.sandbox.git_view import GitView, config_text, git_settings, named_files
from mesh.worker.sandbox.installations import is_system
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.sandbox import Room, RoomCell, Sandbox, signal_code, subcommand
from mesh.worker.sandbox.visibility import Surroundings, java_options, proxy_variables

_WORKTREES_KEPT: Final = 64
_PORTS: Final = Path("/run/mesh/ports.sock")
#: The user id that root has in a cell. Programs expect powers of id 0 that it lacks there.
_USER: Final = 1_000
_ISOLATION: Final = (
    *("--unshare-all", "--unshare-user", "--cap-drop", "ALL", "--die-with-parent", "--new-session"),
    *("--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp", "--tmpfs", "/var/tmp"),  # noqa: S108
)
#: Git's settings that name a filter, or a driver for merges or differences.
_PROGRAMS: Final = re.compile(r"(filter|merge|diff)\..+\..+|diff\.external")
#: If bubblewrap died of SIGTERM, the command would be killed without its time to clean up.
_IGNORING_SIGTERM: Final = ("/bin/sh", "-c", 'trap "" TERM; exec "$@"', "sh")

#: Bubblewrap's and the kernel's words for a namespace that is refused, or has no rights.
_REFUSED: Final = re.compile(
    r"namespace|[ug]id map|RTM_NEW|pivot_root|make / slave|mount (proc|tmpfs|devpts)", re.IGNORECASE
)
_PROFILE: Final = "bwrap-userns-restrict"
_APPARMOR: Final = (
    "AppArmor restricts user namespaces here; load bubblewrap's profile: "
    "sudo apt install apparmor-profiles && "
    f"sudo install -m 644 /usr/share/apparmor/extra-profiles/{_PROFILE} /etc/apparmor.d/ && "
    f"sudo apparmor_parser -r /etc/apparmor.d/{_PROFILE}"
)
_CONTAINER: Final = (
    "a container must allow user namespaces and leave /proc unmasked; start it with `docker run "
    "--security-opt seccomp=unconfined --security-opt apparmor=unconfined --security-opt "
    "systempaths=unconfined` or `podman run --security-opt unmask=ALL`"
)
#: Kernel settings that turn user namespaces off at 0, each with a value that turns them on.
_SWITCHES: Final = {"kernel.unprivileged_userns_clone": 1, "user.max_user_namespaces": 15_000}


@define(eq=False)
class Bubblewrap(Sandbox):
    """Confines commands with the bubblewrap at *program*."""

    program: str
    surroundings: Surroundings = field(init=False)
    _bare: Surroundings = field(init=False)
    #: Git's settings by worktree.
    _settings: Callable[[Path], list[tuple[str, str]]] = field(
        factory=lambda: lru_cache(_WORKTREES_KEPT)(git_settings), init=False
    )
    _views: list[GitView] = field(factory=list, init=False)

    briefing = (
        "You work in a sandbox: only this folder, /tmp and ~/.cache are writable, and only listed "
        "hosts are reachable. Of your git changes, only the current branch is kept. If you need "
        "something that the sandbox refuses, say so instead of working around it."
    )

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.surroundings = Surroundings.survey(self.policy, node=self.home.path, top=self.top)
        self._bare = self.surroundings.without_programs()

    def _accounts(self, room: Room) -> list[Mount]:
        """Return account files that name the user, even one from a directory service."""
        user, group = (_USER, _USER) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
        name = os.environ.get("USER") or "user"
        lines = {"passwd": f"{user}:{group}::{Path.home()}:/bin/sh", "group": f"{group}:"}
        found = []
        for file, line in lines.items():
            with suppress(OSError):
                others = Path("/etc", file).read_bytes()
                (room.files / file).write_bytes(os.fsencode(f"{name}:x:{line}\n") + others)
                found.append(Mount(Path("/etc", file).resolve(), source=room.files / file))
        return found

    def git_cell(
        self, folder: Path, arguments: Sequence[str], *, is_nested: bool = False
    ) -> AbstractContextManager[Cell]:
        # A checkpoint includes what the running command has committed.
        for view in list(self._views):
            if view.layout.top == folder.resolve():
                view.take_back()
        return super().git_cell(folder, arguments, is_nested=is_nested)

    def failure(self, output: str) -> Precondition:
        return Precondition(f"the sandbox cannot start: {output}", hint=remedy(output))

    def describe(self, room: Room) -> dict[str, list[str]]:
        shown = [mount for mount in self._mounts(room) if mount.source is None]
        return {
            "read": [str(mount.path) for mount in shown if mount.access == "read"],
            "write": [
                *(str(mount.path) for mount in shown if mount.access == "write"),
                str(room.cache()),
            ],
        }

    def _mounts(
        self, room: Room, named: Sequence[Path] = (), *, is_bare: bool = False
    ) -> list[Mount]:
        if not is_bare:
            self.surroundings = self.surroundings.current()
        surroundings = self._bare if is_bare else self.surroundings
        home = Path.home().resolve()
        private = room.home
        login = room.policy.login
        surroundings.furnish(home=private, cache=room.cache())
        found = [*self._accounts(room), Mount(home, "write", private)]
        found.append(Mount(home / ".cache", "write", room.cache()))
        if room.seat is not None:
            folders = (name for name in login.settings if login.source(name).is_dir())
            found += [Mount(home / name, "read", login.source(name)) for name in folders]
        # At the real home's path, so that the key is hidden even inside a folder that is shown.
        if self.home.path.is_dir():
            found.append(Mount(self.home.path.resolve(), "write", room.files / "mesh"))
        named = [*named, *(self.policy.scripts if room.seat else ())]
        return mounts.realise(surroundings.visibility(room.top, named), found)

    def _git_mounts(self, room: Room, layout: Layout) -> list[Mount]:
        view = GitView(layout, room.files / "git")
        settings = self._settings(layout.top)
        found = view.create(config_text(settings))
        self._views.append(view)
        room.resources.callback(view.close)
        room.resources.callback(self._views.remove, view)
        paths = named_files(layout, settings)
        if subcommand(room.git) == "submodule":
            # Those of the user's checkout: the worktree's .gitmodules could name any folder.
            listing = ("config", "-zf", ".gitmodules", "--get-regexp", r"^submodule\..*\.path$")
            entries = filter(None, Git(self.top).run(*listing).output.split("\0"))
            sources = ((self.top / entry.partition("\n")[2]).resolve() for entry in entries)
            paths += [layout.common / "modules", *(s for s in sources if self.top in s.parents)]
            # The worker's git has accepted the checkout, despite its owner; no other is shown.
            (room.home / ".gitconfig").write_text("[safe]\n\tdirectory = *\n")
        # The system's git needs no toolchain, unless a setting makes it run another program.
        is_bare = subcommand(room.git) not in {"", "submodule"} and not any(
            _PROGRAMS.fullmatch(key) for key, _ in settings
        )
        is_bare = is_bare and is_system(Path(GIT)) and is_system(Path(GIT).resolve())
        return [*self._mounts(room, paths, is_bare=is_bare), *found]

    def _furnish(self, room: Room) -> Cell:
        found = self._git_mounts(room, room.layout) if room.layout else self._mounts(room)
        if room.git and subcommand(room.git) != "submodule":
            return _Cell(room, self, found, "")
        addresses = ports.serve(room)
        source = room.files / ports.SOCKET
        return _Cell(room, self, [*found, Mount(_PORTS, source=source)], addresses)

    def _home_inside(self, room: Room) -> Path:  # noqa: ARG002
        return Path.home()

    def environment(self, room: Room, full: Mapping[str, str]) -> dict[str, str]:
        passed = self._environment(room, full)
        # Java prints these options at each start, so it gets them only if it may reach a host.
        if room.proxy.rules:
            options = (passed.get("JAVA_TOOL_OPTIONS"), java_options(ports.PROXY_PORT))
            passed["JAVA_TOOL_OPTIONS"] = " ".join(filter(None, options))
        return {
            **self.surroundings.variables(Path.home() / ".cache"),
            **passed,
            **proxy_variables(ports.PROXY_PORT),
            "HOME": str(Path.home()),
            "MESH_HOME": str(self.home.path),
            # Its settings are in the private git directory, without any credentials.
            "GIT_CONFIG_NOSYSTEM": "1",
        }


@frozen
class _Cell(RoomCell):
    sandbox: Bubblewrap
    mounts: list[Mount]
    #: Where the launcher listens.
    addresses: str

    def command(
        self, argv: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[Sequence[str], Mapping[str, str]]:
        room = self.room
        found = [*self.mounts]
        if room.git and (index := environment.get("GIT_INDEX_FILE")):
            found.append(Mount(Path(index).parent, "write"))
        words = [self.sandbox.program, *_ISOLATION]
        if os.geteuid() == 0:
            words += ["--uid", str(_USER), "--gid", str(_USER)]
        words += mount_options(mounts.in_order(found))
        words += ["--remount-ro", "/", "--chdir", str(room.folder), "--"]
        if self.addresses:
            words = [*_IGNORING_SIGTERM, *words, *ports.launcher(_PORTS, self.addresses)]
        return (*words, *argv), self.sandbox.environment(room, environment)

    def exit_code(self, code: int) -> int:
        return signal_code(code)


def remedy(output: str, root: Path = Path("/")) -> str:
    """Return the next step after bubblewrap has printed *output*, on the system at *root*."""

    def setting(name: str) -> str:
        with suppress(OSError):
            return (root / "proc/sys" / name.replace(".", "/")).read_text().strip()
        return ""

    if not _REFUSED.search(output):
        return (
            "`mesh sandbox --dry-run` lists the paths that it mounts; check the one that it names"
        )
    is_container = any((root / name).exists() for name in (".dockerenv", "run/.containerenv"))
    # AppArmor lets the namespace be made, and then refuses its first use.
    if re.search(r"[ug]id map: Permission denied|RTM_NEW", output):
        return f"{_APPARMOR}. Otherwise, {_CONTAINER}" if is_container else _APPARMOR
    # A container shows its host's kernel settings, and cannot change them.
    if is_container or "mount proc" in output:
        return _CONTAINER
    for name, value in _SWITCHES.items():
        if setting(name) == "0":
            return (
                f"user namespaces are off; turn them on: echo {name}={value} | "
                "sudo tee /etc/sysctl.d/60-user-namespaces.conf && sudo sysctl --system"
            )
    if setting("kernel.apparmor_restrict_unprivileged_userns") == "1":
        return _APPARMOR
    return f"a service must not set RestrictNamespaces, and {_CONTAINER}"
