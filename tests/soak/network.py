"""The lab's network: machines on one switch, whose packets can be dropped or delayed."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.acceptance import wire
from tests.acceptance.internet import ONLY_OUTGOING
from tests.acceptance.netns import INTERFACE, NETWORK, Lan, run


class Loss(NamedTuple):
    """The share of the packets from *source* that do not reach *target*."""

    source: str
    target: str
    percent: int = 100


def one_way(sources: Iterable[str], targets: Sequence[str], percent: int = 100) -> list[Loss]:
    return [Loss(source, target, percent) for source in sources for target in targets]


def both_ways(one: Sequence[str], other: Sequence[str], percent: int = 100) -> list[Loss]:
    return one_way(one, other, percent) + one_way(other, one, percent)


class Network:
    """It has no clean-up, since it ends with the namespaces in which the whole soak runs."""

    def __init__(self, folder: Path, names: Sequence[str]) -> None:
        self.lan = Lan(folder)
        self.machines = dict(zip(names, self.lan.build(names), strict=True))
        self.addresses = {name: machine.address for name, machine in self.machines.items()}
        self._losses: list[Loss] = []
        for name in names:
            self._ip(name, "link", "set", INTERFACE, "address", self._hardware_address(name))

    def refuse_incoming(self, name: str) -> None:
        run(*self.machines[name].prefix, "nft", "-f", "-", text=ONLY_OUTGOING)

    def change_address(self, name: str, block: int) -> None:
        """Give a machine its address in another block of ten, which no other machine can have."""
        self.addresses[name] = f"{NETWORK}.{10 * block + self._number(name)}"
        self._ip(name, "-4", "addr", "flush", "dev", INTERFACE)
        self._ip(name, "addr", "add", f"{self.addresses[name]}/24", "dev", INTERFACE)

    @contextmanager
    def dropping(self, losses: Sequence[Loss]) -> Iterator[None]:
        self._losses += losses
        self._apply_losses()
        try:
            yield
        finally:
            for loss in losses:
                self._losses.remove(loss)
            self._apply_losses()

    @contextmanager
    def delaying(self, name: str, round_trip_s: float) -> Iterator[None]:
        """Put a slow cable between a machine and the switch."""
        port, bridge, near, far = f"p{name}", f"b{name}", f"tapn{name}", f"tapf{name}"
        switch = self.lan.switch
        words = (sys.executable, wire.__file__, str(round_trip_s / 2), near, far)
        command = ("ip", "netns", "exec", switch, *words)
        with subprocess.Popen(command, stdout=subprocess.PIPE) as cable:
            try:
                assert cable.stdout.readline()
                self._on_switch(
                    f"link add {bridge} up type bridge",
                    f"link set {near} master {bridge} up",
                    f"link set {far} master br0 up",
                    f"link set {port} master {bridge}",
                )
                yield
                self._on_switch(f"link set {port} master br0", f"link del {bridge}")
            finally:
                cable.kill()

    def _apply_losses(self) -> None:
        for name, machine in self.machines.items():
            # A machine keeps its hardware address when its IP address changes.
            rules = "".join(
                f"ether saddr {self._hardware_address(loss.source)} "
                f"numgen random mod 100 <= {loss.percent - 1} drop; "
                for loss in self._losses
                if loss.target == name
            )
            script = (
                "add table inet soak\nflush table inet soak\n"
                f"table inet soak {{ chain in {{ type filter hook input priority 0; {rules}}}; }}\n"
            )
            run(*machine.prefix, "nft", "-f", "-", text=script)

    def _number(self, name: str) -> int:
        return list(self.machines).index(name) + 1

    def _hardware_address(self, name: str) -> str:
        return f"02:00:00:00:00:{self._number(name):02x}"

    def _ip(self, name: str, *words: str) -> None:
        run("ip", "-n", self.machines[name].namespace, *words)

    def _on_switch(self, *commands: str) -> None:
        run("ip", "-n", self.lan.switch, "-batch", "-", text="\n".join(commands) + "\n")
