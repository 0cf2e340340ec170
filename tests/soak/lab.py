"""The service on real processes: its hosts, their network, and how they become members."""

from __future__ import annotations

import asyncio
import itertools
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import Any

from tests.acceptance.netns import run
from tests.soak.host import SCRATCH, Host, start_module
from tests.soak.ledger import Ledger
from tests.soak.network import Loss, Network
from tests.soak.service import CORE, FOUNDER, REGIONS, CallFailed, Service

RELAY = "relay"
#: The command that gives the lab namespaces of its own. All that it has made ends with them.
OWN_NAMESPACES = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")


class Shape(StrEnum):
    """Who can be dialled: every host, only the founder, or only a relay."""

    LAN = "lan"
    HUB = "hub"
    RELAY = "relay"


class Lab(Service):
    """It mounts over `/run`, so it must be made inside `OWN_NAMESPACES`."""

    hosts: dict[str, Host]
    founder: Host

    def __init__(self, out: Path, seed: int, shape: Shape) -> None:
        run("mount", "-t", "tmpfs", "tmpfs", str(SCRATCH.parent))
        self.out = out
        self.shape = shape
        #: The machine through which all others are connected, if there is one.
        self.middle = {Shape.HUB: FOUNDER, Shape.RELAY: RELAY}.get(shape)
        # The manual asks for voters that the others can dial.
        self.voters = (FOUNDER,) if shape is Shape.HUB else (FOUNDER, "h2", "h4")
        names = [*REGIONS, RELAY] if shape is Shape.RELAY else list(REGIONS)
        self.network = Network(SCRATCH, names)
        self.relay: Process | None = None
        self._fault_numbers = itertools.count(1)
        hosts = {name: Host(name, self.network.machines[name].prefix, out) for name in REGIONS}
        super().__init__(hosts, Ledger(out), seed)

    async def form_mesh(self) -> None:
        if self.middle:
            for name in sorted(set(self.hosts) - {self.middle}):
                self.network.refuse_incoming(name)
        if self.shape is Shape.RELAY:
            self.founder.node_options["relay"] = await self.start_relay()
        core = [self.hosts[name] for name in CORE]
        for host in core:
            host.is_client = True
            await host.program.prepare()
        await self.founder.start(wait_s=300)
        await self.enrol(self.founder)
        await asyncio.gather(*(self.admit(host) for host in core if host is not self.founder))
        envelope = await self.founder.mesh("voters", "add", *self.voters)
        assert "data" in envelope, envelope

    async def close(self) -> None:
        """End the processes that no supervisor has."""
        for process in (self.relay, *(host.program.standby for host in self.hosts.values())):
            if process and process.returncode is None:
                process.kill()
                await process.wait()

    async def start_relay(self) -> str:
        """Start the relay, and return its URL."""
        machine = self.network.machines[RELAY]
        words = ("cli", "relay", "--listen", ":443", "--url", f"http://{machine.address}:443")
        with (self.out / "relay.log").open("a") as log:
            self.relay = await start_module(
                machine.prefix, SCRATCH / RELAY, *words, stdin=DEVNULL, stdout=PIPE, stderr=log
            )
        return (await self.relay.stdout.readline()).decode().strip()

    async def admit(self, host: Host) -> None:
        host.ticket = await self.ask_founder("invite")
        await host.start(wait_s=200)
        await self.enrol(host)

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
