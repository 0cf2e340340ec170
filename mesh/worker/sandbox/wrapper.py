"""`--wrap COMMAND`: another tool confines each command. See docs/reference/agents/sandbox.md."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import define, field, frozen

from mesh.core.errors import Precondition
from mesh.storage.home import HIDDEN_HOME
from mesh.worker.confinement import Cell
from mesh.worker.git.clones.process import Git
from mesh.worker.sandbox.git_view import git_settings, named_files
from mesh.worker.sandbox.sandbox import Room, RoomCell, Sandbox
from mesh.worker.sandbox.visibility import Surroundings

#: What the tool itself may need. These are not listed as variables for the command.
_TOOL_VARIABLES: Final = ("DOCKER_", "CONTAINER_", "CONTAINERS_", "XDG_RUNTIME_DIR")


@define(eq=False)
class Wrapper(Sandbox):
    """Puts the shell text *prefix* in front of each command."""

    prefix: str
    surroundings: Surroundings = field(init=False)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.surroundings = Surroundings.survey(self.policy, node=self.home.path, top=self.top)

    @property
    def is_tested(self) -> bool:
        return False

    @property
    def shows_worker(self) -> bool:
        return self.is_tested

    def failure(self, output: str) -> Precondition:
        return Precondition(
            f"the command of --wrap could not run a test command: {output}",
            hint="it must run its arguments with the same input, output and folder; try it: "
            "mesh sandbox --wrap COMMAND -- true",
        )

    def describe(self, room: Room) -> dict[str, list[str]]:
        layout = room.layout
        login = room.policy.login
        self.surroundings = self.surroundings.current()
        seen = self.surroundings.visibility(room.top, self.policy.scripts if room.seat else ())
        read = seen.names("read")
        write = [room.top, room.cache(), room.files / "mesh", room.home, *self.policy.writable]
        if layout is not None:
            read += [layout.common] if layout.is_linked else []
            read += [*layout.borrowed_objects(), *layout.protected()]
            read += named_files(layout, git_settings(layout.top))
            write += layout.for_commits()
        if room.seat is not None:
            read += (p.resolve() for p in map(login.source, login.settings) if p.is_dir())
        return {"read": list(map(str, read)), "write": list(map(str, write))}

    def _furnish(self, room: Room) -> Cell:
        room.proxy.relay.listen(room.files / "mesh" / "proxy.sock", room.proxy.handle)
        self._prepare_git(room)
        self._link_settings(room)
        return _Cell(room, self)

    def _link_settings(self, room: Room) -> None:
        login = room.policy.login
        for name in login.settings if room.seat else ():
            if login.source(name).is_dir():
                link_into(room.home, Path(name), login.source(name).resolve())

    def _prepare_git(self, room: Room) -> None:
        if room.layout is not None and room.layout.is_linked:
            # An existing file can be made read-only.
            (room.layout.directory / "config.worktree").touch()
            room.resources.callback(_remove_links, room.layout.directory)
            for name in ("refs/heads/mesh", "logs/refs/heads/mesh"):
                room.resources.callback(_remove_links, room.layout.common / name)

    def environment(self, room: Room, full: Mapping[str, str]) -> dict[str, str]:
        places = {"MESH_HOME": room.files / "mesh", "XDG_CACHE_HOME": room.cache()}
        places[HIDDEN_HOME] = self.home.path
        # The user's git configuration is hidden, since it may hold credentials.
        identity = {
            f"GIT_{role}_{key.upper()}": value
            for key in ("name", "email")
            if (value := Git(self.top).run("config", f"user.{key}").output.strip())
            for role in ("AUTHOR", "COMMITTER")
        }
        variables = {**identity, **self._environment(room, full)}
        return {**variables, **{name: str(path) for name, path in places.items()}}


def link_into(home: Path, name: Path, target: Path) -> None:
    """Make `~/NAME` in a private *home* lead to *target*, unless it exists or is behind a link."""
    link = home / name
    with suppress(OSError):
        if link.resolve() == link:
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(target)


def _remove_links(directory: Path) -> None:
    """Delete links and pipes from a folder in which both a command and the worker write."""
    for path in list(directory.rglob("*")):
        if path.is_symlink() or path.is_fifo():
            path.unlink(missing_ok=True)


@frozen
class _Cell(RoomCell):
    sandbox: Wrapper

    def command(
        self, argv: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[Sequence[str], Mapping[str, str]]:
        room = self.room
        paths = self.sandbox.describe(self.room)
        passed = self.sandbox.environment(room, environment)
        # Sorted, a folder precedes what is inside it, which is the order for mounting them.
        modes = {
            **dict.fromkeys(paths["write"], "rw"),
            **dict.fromkeys(paths["read"], "ro"),
        }
        contract = {
            "MESH_WRAP_FOLDER": str(room.folder),
            "MESH_WRAP_PATHS": "\n".join(f"{modes[path]} {path}" for path in sorted(modes)),
            "MESH_WRAP_ENV": " ".join(sorted(passed)),
            "MESH_WRAP_HOSTS": " ".join(map(str, room.proxy.rules)),
            "MESH_WRAP_PROXY": str(room.files / "mesh" / "proxy.sock"),
        }
        own = {k: v for k, v in os.environ.items() if k.startswith(_TOOL_VARIABLES)}
        if room.seat is not None and room.policy.login.credentials:
            # The agent's login is in its private home, while the tool needs the real one.
            argv = ("/bin/sh", "-c", 'export HOME="$0"; exec "$@"', str(room.home), *argv)
        words = ("/bin/sh", "-c", f'{self.sandbox.prefix} "$@"', "sh", *argv)
        return words, {**own, **passed, **contract}
