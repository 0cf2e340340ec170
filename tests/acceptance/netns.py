"""
A private network: one namespace per machine, and a bridge in another namespace.

Names include this process's pid, so parallel runs do not collide and everything in these namespaces
was started from here. The host's own network is never touched.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import define, field

from tests.acceptance.machine import Machine

NETWORK: Final = "10.78.31"
INTERFACE: Final = "e0"
TABLE: Final = "cut"


def skip_reason() -> str:
    """Return why network namespaces cannot be used here; empty if they can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    for name in ("ip", "nft"):
        if shutil.which(name) is None:
            package = {"ip": "iproute2", "nft": "nftables"}[name]
            return f"`{name}` is missing (Debian: apt-get install {package})"
    name = f"wm{os.getpid()}probe"
    created = _try("ip", "netns", "add", name)
    if created.returncode != 0:
        return f"no namespace can be made here: {created.stderr.strip()}"
    _try("ip", "netns", "del", name)
    return ""


def _try(*command: str, text: str | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=text, capture_output=True, text=True, check=False)


def run(*command: str, text: str | None = None) -> None:
    """Run a system command that must succeed."""
    done = _try(*command, text=text)
    assert done.returncode == 0, (command, text, done.stderr)


@define(eq=False)
class Host(Machine):
    """A machine in its own network namespace, with a link that can be cut."""

    namespace: str = ""
    address: str = ""

    def up(self, *arguments: str) -> dict[str, object]:
        data: dict[str, object] = self.mesh("up", *arguments)
        return data

    def unplug(self) -> None:
        """Take the link down. The host's kernel knows at once; its peers do not."""
        run("ip", "-n", self.namespace, "link", "set", INTERFACE, "down")

    def plug_in(self) -> None:
        run("ip", "-n", self.namespace, "link", "set", INTERFACE, "up")

    def drop(self, others: Iterable[Host] = ()) -> None:
        """Silently drop all packets from or to *others*; all packets if none is named."""
        addresses = ", ".join(other.address for other in others)
        source = f"ip saddr {{ {addresses} }}" if addresses else f"iifname {INTERFACE}"
        target = f"ip daddr {{ {addresses} }}" if addresses else f"oifname {INTERFACE}"
        self._nft(
            f"table inet {TABLE} {{"
            f" chain i {{ type filter hook input priority 0; {source} drop; }};"
            f" chain o {{ type filter hook output priority 0; {target} drop; }};"
            " }"
        )

    def pass_all(self) -> None:
        """Stop dropping packets."""
        self._nft(f"delete table inet {TABLE}")

    def _nft(self, text: str) -> None:
        run("ip", "netns", "exec", self.namespace, "nft", "-f", "-", text=text)


@define(eq=False)
class Lan:
    """Hosts on one switch, created by `build` and always removed by `clean`."""

    folder: Path
    network: str = NETWORK
    hosts: list[Host] = field(factory=list)
    switch: str = f"wm{os.getpid()}sw"

    def build(self, names: Sequence[str]) -> list[Host]:
        run("ip", "netns", "add", self.switch)
        run("ip", "-n", self.switch, "link", "add", "br0", "type", "bridge")
        run("ip", "-n", self.switch, "link", "set", "br0", "up")
        return [self.add(name) for name in names]

    def add(self, name: str) -> Host:
        namespace, address = f"wm{os.getpid()}{name}", f"{self.network}.{len(self.hosts) + 1}"
        run("ip", "netns", "add", namespace)
        self.hosts.append(
            Host(
                name,
                self.folder / name,
                prefix=("ip", "netns", "exec", namespace),
                namespace=namespace,
                address=address,
            )
        )
        port = f"p{name}"
        run(
            *("ip", "link", "add", INTERFACE, "netns", namespace, "type", "veth"),
            *("peer", "name", port, "netns", self.switch),
        )
        inside = f"link set lo up\naddr add {address}/24 dev {INTERFACE}\nlink set {INTERFACE} up\n"
        run("ip", "-n", namespace, "-batch", "-", text=inside)
        run("ip", "-n", self.switch, "link", "set", port, "master", "br0", "up")
        return self.hosts[-1]

    @contextmanager
    def on_switch(self) -> Iterator[str]:
        """
        Move this thread to the switch, and yield its address there.

        The threads and processes that it starts meanwhile are there too. They reach every host,
        also while the hosts drop each other's packets.
        """
        address = f"{self.network}.254"
        run("ip", "-n", self.switch, "addr", "add", f"{address}/24", "dev", "br0")
        # Otherwise the bridge takes the lowest address of its ports, which may change.
        run("ip", "-n", self.switch, "link", "set", "br0", "address", "02:00:00:00:01:00")
        run("ip", "-n", self.switch, "link", "set", "lo", "up")
        with (
            Path("/proc/thread-self/ns/net").open() as own,
            Path("/run/netns", self.switch).open() as switch,
        ):
            os.setns(switch)
            try:
                yield address
            finally:
                os.setns(own)

    def clean(self) -> None:
        for host in self.hosts:
            host.kill()
        for namespace in (*(host.namespace for host in self.hosts), self.switch):
            # The namespace is ours, so any process left in it is too.
            for number in _try("ip", "netns", "pids", namespace).stdout.split():
                with suppress(ProcessLookupError):
                    os.kill(int(number), signal.SIGKILL)
            _try("ip", "netns", "del", namespace)
        self._wait_until_gone()

    def _wait_until_gone(self) -> None:
        listed: set[str] = set()
        deadline_s = time.monotonic() + 5.0
        ours = {self.switch, *(host.namespace for host in self.hosts)}
        while time.monotonic() < deadline_s:
            listed = {
                line.split()[0]
                for line in _try("ip", "netns", "list").stdout.splitlines()
                if line.strip()
            }
            if not listed & ours:
                return
            time.sleep(0.05)
        raise AssertionError(f"namespaces are still there: {sorted(listed & ours)}")
