"""Three hosts, each of which runs the example."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from typing import Any

from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import run
from tests.judging.ledger import Ledger
from tests.soak.assistant.program import PORT
from tests.soak.lab import Lab, Shape
from tests.soak.network import Network
from tests.soak.process_host import SCRATCH, ProcessHost

HOSTS = ("h1", "h2", "h3")
#: Together, the soak's faults, apart from those of a relay, a second worker, an exclusive task or a
#: home. A process survives the first kinds.
SURVIVED = (
    *("freeze", "freeze", "clock", "clock", "disk"),
    *("split", "split", "one_way", "bridge", "loss", "latency", "address"),
)
FATAL = ("kill", "kill", "kill_all", "terminate", "terminate")


class ExampleHost(ProcessHost):
    module = "tests.soak.assistant.program"

    def __init__(self, name: str, network: Network, ledger: Ledger, day_s: int) -> None:
        super().__init__(name, network.machines[name].prefix, ledger, REPOSITORY)
        self.worker = None
        self.is_client = True
        self.environment = {"WEB_HOST": "0.0.0.0"}
        self._network = network
        self._day_s = day_s

    @property
    def url(self) -> str:
        return f"http://{self._network.addresses[self.name]}:{PORT}"

    def settings(self, life: str) -> dict[str, Any]:
        return {**super().settings(life), "environment": self.environment, "day_s": self._day_s}


class ExampleLab(Lab):
    """It mounts over `/run`, so it must be made inside `OWN_NAMESPACES`."""

    hosts: dict[str, ExampleHost]
    core = HOSTS
    scratch = SCRATCH
    signals = (signal.SIGKILL, signal.SIGTERM)
    worker_hosts = ()

    def __init__(self, out: Path, seed: int, day_s: int) -> None:
        run("mount", "-t", "tmpfs", "tmpfs", str(SCRATCH.parent))
        self.network = Network(SCRATCH, HOSTS)
        self.day_s = day_s
        ledger = Ledger(out)
        hosts = {name: ExampleHost(name, self.network, ledger, day_s) for name in HOSTS}
        super().__init__(hosts, ledger, seed, Shape.LAN)

    async def form_mesh(self) -> None:
        """Do what the example's README says."""
        await self.founder.start(wait_s=300)
        others = [host for host in self.hosts.values() if host is not self.founder]
        for host in others:
            host.environment["MESH_TICKET"] = await self.ask_founder("invite")
        await asyncio.gather(*(host.start(wait_s=300) for host in others))
        for words in (
            ("update", "/Assistant", "--majority-of", ",".join(HOSTS)),
            ("prune", "--older-than", f"{3 * self.day_s}s", "--daily", "--yes"),
        ):
            envelope = await self.founder.mesh(*words)
            assert "data" in envelope, envelope

    async def close(self) -> None:
        for host in self.hosts.values():
            await host.program.drop_standby()
