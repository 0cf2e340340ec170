"""What the faults and the operator need of the machines, on real processes or in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import Any

from tests.judging.ledger import Ledger, internal_errors
from tests.soak.network import Loss
from tests.soak.service import CORE, FOUNDER, CallFailed, Service

RELAY = "relay"
RESTART_DELAY_S = 10


class Shape(StrEnum):
    """Who can be dialled: every host, only the founder, or only a relay."""

    LAN = "lan"
    HUB = "hub"
    RELAY = "relay"


class Host(ABC):
    """A machine with a node, and with a program that serves tasks and takes the users' calls."""

    def __init__(self, name: str, home: Path, ledger: Ledger) -> None:
        self.name = name
        self.home = home
        self.out = ledger.folder
        self.note = ledger.stamped(host=name).note
        self.node_id = ""
        self.is_client = False
        #: Is held by the fault or the operator that is handling this host's processes or home.
        self.lock = asyncio.Lock()

    @property
    @abstractmethod
    def life(self) -> str:
        """The ledger's name for the program's latest start."""

    @property
    @abstractmethod
    def is_wanted(self) -> bool:
        """Whether the program is started again when it ends."""

    @property
    @abstractmethod
    def is_up(self) -> bool: ...

    @abstractmethod
    async def start(self, wait_s: float = 90) -> None: ...

    @abstractmethod
    async def stop(self, number: int = signal.SIGKILL) -> None: ...

    @abstractmethod
    async def shift_clock(self, offset_s: int) -> None: ...

    @abstractmethod
    def fill_disk(self) -> None:
        """Leave no free space, also if the node has freed some since the last call."""

    @abstractmethod
    def free_disk(self) -> None: ...

    @abstractmethod
    async def take_snapshot(self, target: Path) -> None:
        """Copy the home at one instant, as the snapshot of a virtual machine does."""

    @abstractmethod
    def resources(self) -> dict[str, dict[str, float]]:
        """Return what each of the host's processes uses, by its life."""

    @abstractmethod
    async def request(self, call: dict[str, Any], wait_s: float) -> dict[str, Any]:
        """Return the program's `handlers.reply` to a call, or the error `Lost`."""

    @abstractmethod
    async def run_command(self, words: Sequence[str]) -> tuple[int, dict[str, Any]]:
        """Return the exit code and the JSON envelope of a `mesh` command."""

    async def call(self, method: str, *args: Any, wait_s: float = 60, **options: Any) -> Any:
        reply = await self.request({"method": method, "args": args, "options": options}, wait_s)
        if "error" in reply:
            subject = str(args[0])[:80] if args else ""
            error, message = reply["error"], reply["message"]
            self.note("error", method=method, subject=subject, error=error, message=message)
            raise CallFailed(error, message)
        return reply["value"]

    async def mesh(self, *words: Any) -> dict[str, Any]:
        """Run a command on this host, and return its JSON envelope."""
        code, envelope = await self.run_command([*map(str, words), "--json"])
        self.note("command", words=[str(word)[:30] for word in words], code=code, said=envelope)
        return envelope

    def save_log(self) -> None:
        """Keep the node's log, and note the internal errors in it."""
        with suppress(FileNotFoundError):
            text = (self.home / "node.log").read_text(errors="replace")
            name = f"node-{self.life}.jsonl"
            (self.out / name).write_text(text)
            for error, count in internal_errors(text).items():
                self.note("internal_error", log=name, error=error, count=count)

    def remove_home(self) -> None:
        self.save_log()
        shutil.rmtree(self.home, ignore_errors=True)


class Lab(Service, ABC):
    """The hosts, and their *network*, which has `machines`, `dropping` and `delaying`."""

    hosts: Mapping[str, Host]
    founder: Host
    network: Any
    #: The permanent members.
    core: tuple[str, ...] = CORE
    #: A folder for backups and snapshots.
    scratch: Path
    #: The signals that can end a host.
    signals: tuple[int, ...]
    #: The hosts with a second process that works, whose clock cannot be shifted.
    worker_hosts: tuple[str, ...]

    def __init__(self, hosts: Mapping[str, Host], ledger: Ledger, seed: int, shape: Shape) -> None:
        super().__init__(hosts, ledger, seed)
        self.out = ledger.folder
        self.shape = shape
        #: The machine through which all others are connected, if there is one.
        self.middle = {Shape.HUB: FOUNDER, Shape.RELAY: RELAY}.get(shape)
        # The manual asks for voters that the others can dial.
        self.voters = (FOUNDER,) if shape is Shape.HUB else (FOUNDER, "h2", "h4")
        self._fault_numbers = itertools.count(1)

    @abstractmethod
    async def form_mesh(self) -> None:
        """Start the permanent members, and `enrol` each."""

    @abstractmethod
    async def close(self) -> None:
        """End what is left once the hosts have stopped."""

    async def enrol(self, host: Host) -> None:
        """Learn a node's id, and have it write its alerts to a file."""
        with suppress(OSError, CallFailed):
            channel = self.out / f"alerts-{host.name}.jsonl"
            (host.home / "config.toml").write_text(f'alerts = ["file:{channel}"]\n')
            host.node_id = (await host.call("ask", "status"))["node_id"]

    @contextmanager
    def fault(
        self, kind: str, hosts: Sequence[str] = (), losses: Sequence[Loss] = (), **facts: Any
    ) -> Iterator[None]:
        """Note the beginning and the end of a fault of *hosts*, or of the links with *losses*."""
        number = next(self._fault_numbers)
        pairs = sorted({(loss.source, loss.target) for loss in losses})
        self.note("fault", id=number, kind=kind, hosts=list(hosts), pairs=pairs, **facts)
        try:
            yield
        finally:
            self.note("healed", id=number)
