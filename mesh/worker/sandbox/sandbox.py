"""What all ways to confine a command share: the policy, the socket, the proxy and the login."""

from __future__ import annotations

import os
import signal
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Final

from attrs import define, evolve, field, frozen

from mesh.core.errors import Precondition
from mesh.storage.home import Home
from mesh.worker.confinement import STATE_FOLDER, STATE_VARIABLE, Cell, Confinement, Seat
from mesh.worker.git.clones import filters
from mesh.worker.git.clones.process import Git
from mesh.worker.sandbox import node_socket
from mesh.worker.sandbox.hosts import Host
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.lender import Lender
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.proxy import Proxy
from mesh.worker.sandbox.relay import Relay
from mesh.worker.watchdog import Watchdog, delete_folder

#: Set in every confined command, which therefore starts no sandbox of its own.
INSIDE: Final = "MESH_CONFINED"
_SIGNALS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGKILL, signal.SIGSEGV, signal.SIGTERM)
#: Git commands that run nothing that a worktree's files can choose, or that need credentials.
_PLUMBING: Final = frozenset(
    {
        *("cat-file", "commit-tree", "config", "diff-tree", "for-each-ref", "check-attr"),
        *("ls-files", "ls-tree", "merge-base", "rev-list", "rev-parse"),
        *("symbolic-ref", "update-ref", "var", "worktree", "log"),
        *("clone", "fetch", "lfs", "ls-remote", "push"),
    }
)


@frozen
class Room:
    """
    What a sandbox has prepared for one cell.

    Attributes:
        folder: The command's working directory.
        files: A private folder that is deleted with the cell. `mesh` in it stands in for the home.
        seat: The identity of a task's command; None for any other command.
        git: The arguments, if the command is the worker's own git.
        resources: Closed with the cell.
        policy: The sandbox's, with the login of the agent in this cell.
    """

    folder: Path
    layout: Layout | None
    files: Path
    seat: Seat | None
    git: Sequence[str]
    proxy: Proxy
    resources: ExitStack
    policy: Policy
    has_new_login: Callable[[], bool] = bool

    @property
    def home(self) -> Path:
        """The command's private home."""
        return self.files / "home"

    @property
    def top(self) -> Path:
        """The folder that the command may change."""
        return self.layout.top if self.layout else self.folder

    def cache(self) -> Path:
        """
        Return the folder that lasts from one command to the next.

        Checks have their own, so that an agent cannot plant there what makes a check pass.
        """
        if self.layout is None or self.git:
            folder = self.files / "cache"
        else:
            is_work = self.seat or self.layout.branch_prefix or self.layout.is_users
            folder = self.layout.common / "mesh" / "cache" / ("work" if is_work else "check")
        folder.mkdir(parents=True, exist_ok=True)
        return folder


@frozen
class RoomCell(Cell):
    """What every tool's cell knows from its room."""

    room: Room

    def refusals(self) -> list[str]:
        return self.room.proxy.refusals

    def outage(self) -> str | None:
        return self.room.proxy.outage() if self.room.seat and self.room.seat.resident else None

    def has_tried_hosts(self) -> bool:
        return self.room.proxy.has_tried_hosts()

    def has_new_login(self) -> bool:
        return self.room.has_new_login()


def signal_code(code: int) -> int:
    """Return the negative exit code for a signal that a tool has reported as a shell does."""
    return 128 - code if code - 128 in _SIGNALS else code


@define(eq=False)
class Sandbox(Confinement, ABC):
    """A confinement that applies *policy*, and relays to the node at *home*. Close it after use."""

    policy: Policy
    home: Home
    #: The user's own checkout.
    top: Path
    #: The first hosts that its commands were refused, and that an allowance would open.
    unlisted: list[Host] = field(factory=list, init=False)
    _watchdog: Watchdog = field(factory=Watchdog, init=False)
    _files: Path = field(init=False)
    #: By the name of the file that each lends.
    _lenders: dict[str, Lender] = field(init=False)

    def __attrs_post_init__(self) -> None:
        logins = (self.policy.login, *self.policy.other_logins.values())
        self._lenders = {
            it.credentials.name: Lender(it, it.credentials) for it in logins if it.credentials
        }
        self._make_folder()

    @property
    def is_tested(self) -> bool:
        """Whether this program answers for what is confined, and so tests that at the start."""
        return True

    @property
    def shares_ports(self) -> bool:
        """Whether the user has opened this machine's ports to the commands."""
        return False

    @property
    def is_sealed(self) -> bool:
        return self.is_tested and not (self.shares_ports or self.shared_ports())

    def shared_ports(self) -> list[str]:
        registries = {host for registry in self.policy.registries for host in registry.hosts}
        return [str(h) for h in self.policy.hosts if h.is_local and str(h) not in registries]

    def lack(self) -> str | None:
        """Return what the agents will miss of their logins, with remedies; None if nothing."""
        policies = map(self.policy.for_agent, (None, *self.policy.other_logins))
        lacks = (p.login.lack(p.login, p.environment(os.environ, is_agent=True)) for p in policies)
        renewals = (lender.lack() for lender in self._lenders.values())
        return "\n".join(filter(None, (*lacks, *renewals))) or None

    def _make_folder(self) -> None:
        # Not TMPDIR, which may be too long for the path of a socket.
        self._files = Path(tempfile.mkdtemp(prefix="mesh-sandbox-", dir="/tmp")).resolve()
        self._watchdog.delete_at_end(self._files)

    def new_folder(self) -> Path:
        """Return a new private folder with a short path, which is deleted at the end."""
        # Systems delete idle folders in /tmp, after which another user could take the old name.
        if not (os.path.lexists(self._files) and self._files.lstat().st_uid == os.geteuid()):
            self._make_folder()
        return Path(tempfile.mkdtemp(prefix="", dir=self._files))

    def close(self) -> None:
        self._watchdog.close()
        # A service manager stops the watchdog together with the worker.
        delete_folder(self._files)

    @abstractmethod
    def _furnish(self, room: Room) -> Cell: ...

    @abstractmethod
    def describe(self, room: Room) -> dict[str, list[str]]:
        """Return the paths that a command in *room* may `read` and `write`."""

    @abstractmethod
    def failure(self, output: str) -> Precondition:
        """Return the error for a sandbox that printed *output* instead of starting."""

    def cell(self, folder: Path, seat: Seat | None = None) -> AbstractContextManager[Cell]:
        return self._cell(folder, seat, ())

    def git_cell(
        self, folder: Path, arguments: Sequence[str], *, is_nested: bool = False
    ) -> AbstractContextManager[Cell]:
        # In a damaged worktree git fails by itself, and must not see an enclosing repository.
        if not os.path.lexists(folder / ".git") or (
            not is_nested and _is_plumbing(folder, arguments)
        ):
            return nullcontext(_Plumbing())
        return self._cell(folder, None, arguments)

    @contextmanager
    def _cell(self, folder: Path, seat: Seat | None, git: Sequence[str]) -> Iterator[Cell]:
        with self.room(folder, seat, git) as room:
            yield self._furnish(room if seat is None else self._log_in(room))

    def _log_in(self, room: Room) -> Room:
        login = room.policy.login
        login.copy_settings(room.home)
        if room.seat and room.seat.resident:
            room.resources.enter_context(room.seat.resident.keeping(room.home))
        if login.credentials is None:
            return room
        lender = self._lenders[login.credentials.name]
        lent = room.resources.enter_context(lender.lending(room.home))
        return evolve(room, has_new_login=partial(lender.has_replaced, lent))

    @contextmanager
    def room(self, folder: Path, seat: Seat | None, git: Sequence[str] = ()) -> Iterator[Room]:
        """Prepare a cell's folder, socket and proxy. Raises Precondition for too wide a folder."""
        folder = folder.resolve()
        with ExitStack() as resources:
            files = self.new_folder()
            resources.callback(delete_folder, files)
            relay = resources.enter_context(closing(Relay()))
            policy = self.policy.for_agent(seat.resident.agent if seat and seat.resident else None)
            proxy = Proxy(relay, policy.rules(is_agent=seat is not None), self.unlisted)
            layout = Layout.of(folder)
            layout = layout and evolve(layout, is_users=layout.top == self.top)
            room = Room(folder, layout, files, seat, git, proxy, resources, policy)
            if Path.home().resolve().is_relative_to(room.top):
                raise Precondition(
                    f"a sandbox cannot run in {room.top}: your whole home would be writable",
                    hint="change to the project's folder first",
                )
            (files / "mesh").mkdir(0o700)
            room.home.mkdir()
            if seat is not None:
                node_socket.serve(relay, files / "mesh", self.home, seat)
            yield room

    def _environment(self, room: Room, full: Mapping[str, str]) -> dict[str, str]:
        passed = room.policy.environment(full, is_agent=room.seat is not None)
        if STATE_VARIABLE in passed:
            passed[STATE_VARIABLE] = str(self._home_inside(room) / STATE_FOLDER)
        return {**dict(room.policy.login.fixed if room.seat else ()), **passed, INSIDE: "1"}

    def _home_inside(self, room: Room) -> Path:
        """Return the path at which a command finds its private home."""
        return room.home


class _Plumbing(Cell):
    """Runs git unconfined, without the monitor that any reading of the index would start."""

    def command(
        self, argv: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[Sequence[str], Mapping[str, str]]:
        return (argv[0], "-c", "core.fsmonitor=", *argv[1:]), environment


def _is_plumbing(folder: Path, arguments: Sequence[str]) -> bool:
    name = subcommand(arguments)
    if name == "write-tree":
        # `write-tree` also saves the index. Git then rereads each file that is as new as the index,
        # which runs any filter scripts that the repository has configured.
        return not filters.scripts(partial(Git(folder).run, "config"))
    return name in _PLUMBING or (name == "diff-index" and "--cached" in arguments)


def subcommand(arguments: Sequence[str]) -> str:
    """Return the name of the git command that *arguments* run; empty if there is none."""
    return next((word for word in arguments if word[:1] != "-" and "=" not in word), "")
