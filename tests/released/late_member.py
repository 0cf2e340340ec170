"""
A member that is upgraded late, so that a current node gets new entries of an old release.

    with late_member(tmp_path, "0.5.0") as machines:
        ...  # The hub runs the last release that works with the member.
        machines.part()
        ...  # The hub is current, and refuses the member. Each writes to its own copy.
        machines.rejoin()
        ...  # Both are current, and have each other's writes.
"""

import contextlib

from attrs import define

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_port
from tests.released.mixed import converge
from tests.released.release import PEER, SINCE_0_11, ReleasedMachine
from tests.waiting import wait_until

_PEER_OF_ALL_EARLIER = "0.11.0"


@define
class Machines:
    hub: Machine
    member: Machine
    _listen: tuple[str, ...]

    def converge(self):
        converge(self.member, self.hub)

    def part(self):
        """Upgrade the hub, and wait until it has refused the member."""
        self.converge()
        self.hub = upgraded(self.hub, *self._listen)
        wait_until(lambda: self.hub.ok("status")["outdated"], "the refusal")

    def rejoin(self):
        """Upgrade the member, and wait until both have the same state."""
        self.member = upgraded(self.member, *LOOPBACK_ONLY)
        self.converge()

    def shown(self, item):
        """Return what each of the two shows of *item*."""
        self.converge()
        return [machine.ok("show", item) for machine in (self.hub, self.member)]


def upgraded(machine, *options):
    """Restart a machine's node with the current version, as the upgrade page says."""
    current = Machine(machine.home)
    current.ok("down")
    current.ok("up", *options)
    return current


@contextlib.contextmanager
def late_member(folder, release, *terms):
    """Yield a hub, and a member that runs *release* and has joined with a ticket of *terms*."""
    hub = ReleasedMachine(folder / "hub", PEER if release in SINCE_0_11 else _PEER_OF_ALL_EARLIER)
    member = ReleasedMachine(folder / "old", release)
    listen = ("--listen", f"127.0.0.1:{free_port()}", "--no-mdns")
    machines = Machines(hub, member, listen)
    try:
        hub.ok("init", "--name", "acme", "--node-name", "hub")
        hub.ok("up", *listen)
        member.ok("join", hub.ok("invite", *terms)["tickets"][0], "--name", "old", *LOOPBACK_ONLY)
        yield machines
    finally:
        machines.hub.end()
        machines.member.end()
