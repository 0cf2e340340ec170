"""The faults. Each is a method of `Nemesis` that causes the fault, waits, and heals it."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import signal
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from random import Random

from tests.judging.history import History
from tests.judging.ledger import read_ledger
from tests.soak.lab import RELAY, Host, Lab
from tests.soak.network import Loss, both_ways, one_way
from tests.soak.operator import Operator
from tests.soak.service import ASYNC, FOUNDER, REGIONS, THREADS
from tests.soak.workload import Users

#: A fault that is listed twice is drawn twice as often.
DECK = (
    *("kill", "kill", "kill_all", "terminate", "terminate", "interrupt", "end_worker"),
    *("freeze", "freeze", "clock", "clock", "disk"),
    *("split", "one_way", "bridge", "loss", "latency", "address", "kill_relay"),
    *("restore", "restore_founder", "clone"),
)


class Nemesis:
    def __init__(self, lab: Lab, users: Users, operator: Operator, kinds: Sequence[str]) -> None:
        self.lab = lab
        self.users = users
        self.operator = operator
        self._kinds = kinds
        self._deck: list[str] = []
        self._shuffler = lab.dice("deck")
        self._numbers = itertools.count(1)
        #: A restored voter never votes again, so a majority remains only if the others stay.
        self._spare_voters = (len(lab.voters) - 1) // 2

    def draw_from(self, kinds: Sequence[str]) -> None:
        """Let the lanes draw their next faults from these *kinds*."""
        self._kinds = kinds
        self._deck.clear()

    async def lane(self, name: str, *, gap_s: float) -> None:
        """Cause one fault after another, on average *gap_s* apart. Several lanes overlap."""
        dice = self.lab.dice(name)
        while self._kinds and await self.lab.pause(gap_s * dice.uniform(0.5, 1.5)):
            if not self._deck:
                self._deck = self._shuffler.sample(self._kinds, len(self._kinds))
            await getattr(self, self._deck.pop())(dice)

    @asynccontextmanager
    async def _victim(self, dice: Random, names: Sequence[str] = ()) -> AsyncIterator[Host]:
        """Reserve one of the hosts, and prefer one that has no other fault."""
        names = names or self.lab.core
        hosts = [self.lab.hosts[name] for name in dice.sample(names, len(names))]
        host = min(hosts, key=lambda host: host.lock.locked())
        async with host.lock:
            yield host

    # Processes.

    async def kill(self, dice: Random) -> None:
        async with self._victim(dice) as host:
            await self._restart(host, signal.SIGKILL, after_s=dice.choice([1, 10, 40, 110]))

    async def terminate(self, dice: Random) -> None:
        async with self._victim(dice) as host:
            await self._restart(host, signal.SIGTERM, after_s=dice.choice([1, 10, 40]))

    async def kill_all(self, dice: Random) -> None:
        async def kill(host: Host, after_s: float) -> None:
            async with host.lock:
                await self._restart(host, signal.SIGKILL, after_s=after_s)

        hosts = [self.lab.hosts[name] for name in self.lab.core]
        free = [host for host in hosts if not host.lock.locked()]
        await asyncio.gather(*(kill(host, dice.uniform(1, 20)) for host in free))

    async def interrupt(self, dice: Random) -> None:
        """End a host in the middle of an exclusive task, which outlasts the shorter grace."""
        key = f"interrupted{next(self._numbers)}"
        self.lab.spawn(self.users.submit(key, "exclusive", seconds=15))
        for _ in range(30):
            await asyncio.sleep(1)
            runs = History(read_ledger(self.lab.out)).runs[key]
            if runs and runs[0].host in self.lab.core:
                async with self._victim(dice, [runs[0].host]) as host:
                    await self._restart(host, dice.choice(self.lab.signals), after_s=1)
                return

    async def _restart(self, host: Host, number: int, *, after_s: float) -> None:
        with self.lab.fault("kill" if number == signal.SIGKILL else "terminate", [host.name]):
            await host.stop(number)
            await self.lab.pause(after_s)
            await host.start()

    async def end_worker(self, dice: Random) -> None:
        """End a worker, while the node that it shares goes on."""
        number = dice.choice(self.lab.signals)
        kind = "kill_worker" if number == signal.SIGKILL else "terminate"
        async with self._victim(dice, self.lab.worker_hosts) as host:
            with self.lab.fault(kind, [host.name], process=host.worker.name):
                await host.worker.stop(number)
                await self.lab.pause(dice.choice([1, 10]))
                if host.is_up:
                    host.worker.start()

    async def freeze(self, dice: Random) -> None:
        async with self._victim(dice) as host:
            with self.lab.fault("freeze", [host.name]):
                host.freeze()
                await self.lab.pause(dice.uniform(5, 90))
                host.thaw()

    # Clocks and disks.

    async def clock(self, dice: Random) -> None:
        offset_s = dice.choice([-3600, -150, -40, 40, 150])
        # Only the node's program can shift its clock, so a host must have no other process.
        names = [name for name in self.lab.core if name not in self.lab.worker_hosts]
        async with self._victim(dice, names) as host:
            with self.lab.fault("clock", [host.name], offset_s=offset_s):
                await host.shift_clock(offset_s)
                await self.lab.pause(dice.uniform(20, 60))
                await host.shift_clock(0)

    async def disk(self, dice: Random) -> None:
        async with self._victim(dice) as host:
            with self.lab.fault("disk", [host.name]):
                deadline_s = time.monotonic() + dice.uniform(15, 70)
                while time.monotonic() < deadline_s and self.lab.is_loaded:
                    host.fill_disk()
                    await asyncio.sleep(1)
                host.free_disk()

    # The network.

    async def split(self, dice: Random) -> None:
        await self._drop("split", dice, both_ways(*self._sides(dice)))

    async def one_way(self, dice: Random) -> None:
        await self._drop("one_way", dice, one_way(*self._sides(dice)))

    async def bridge(self, dice: Random) -> None:
        """Split the network, but let one host reach both sides."""
        middle = dice.choice(self.lab.core)
        one, other = ([name for name in side if name != middle] for side in self._sides(dice))
        await self._drop("bridge", dice, both_ways(one, other))

    async def loss(self, dice: Random) -> None:
        await self._drop("loss", dice, both_ways(*self._sides(dice), dice.choice([5, 15, 30])))

    def _sides(self, dice: Random) -> tuple[list[str], list[str]]:
        machines = list(self.lab.network.machines)
        names = dice.sample(machines, len(machines))
        if dice.random() < 0.3:
            names.sort(key=lambda name: REGIONS.get(name, "us"))
        size = min(dice.randint(2, 3), len(names) - 1)
        return names[:size], names[size:]

    async def _drop(self, kind: str, dice: Random, losses: list[Loss]) -> None:
        with self.lab.fault(kind, losses=losses), self.lab.network.dropping(losses):
            await self.lab.pause(dice.uniform(10, 90))

    async def latency(self, dice: Random) -> None:
        round_trip_s = dice.choice([0.1, 0.3, 0.6])
        async with self._victim(dice) as host:
            with (
                self.lab.fault("latency", [host.name], round_trip_s=round_trip_s),
                self.lab.network.delaying(host.name, round_trip_s),
            ):
                await self.lab.pause(dice.uniform(20, 60))

    async def address(self, dice: Random) -> None:
        # Nobody could find a hub at a new address, since it can dial nobody.
        name = dice.choice([name for name in self.lab.core if name != self.lab.middle])
        with self.lab.fault("address", [name]):
            self.lab.network.change_address(name, dice.randint(1, 20))
            await self.lab.pause(10)

    async def kill_relay(self, dice: Random) -> None:
        relay, self.lab.relay = self.lab.relay, None
        if relay:
            with self.lab.fault("kill_relay", [RELAY]):
                relay.kill()
                await relay.wait()
                await self.lab.pause(dice.choice([1, 10, 40]))
                await self.lab.start_relay()

    # Homes.

    async def restore(self, dice: Random) -> None:
        is_backup = dice.random() < 0.5
        names = [name for name in self.lab.core if name != FOUNDER and self._may_restore(name)]
        await self._restore(dice, dice.choice(names), is_backup=is_backup)

    async def restore_founder(self, dice: Random) -> None:
        # A snapshot could fork the founder's log, which only the recovery code repairs.
        if self._may_restore(FOUNDER):
            await self._restore(dice, FOUNDER, is_backup=True)

    def _may_restore(self, name: str) -> bool:
        return name not in self.lab.voters or self._spare_voters > 0

    async def _restore(self, dice: Random, name: str, *, is_backup: bool) -> None:
        """Take a host back to a backup or a snapshot, which is some seconds old by then."""
        if name in self.lab.voters:
            self._spare_voters -= 1
        copy = self.lab.scratch / f"copy{next(self._numbers)}"
        async with self._victim(dice, [name]) as host:
            host.note("copied")
            if is_backup:
                await host.mesh("backup", copy)
            else:
                await host.take_snapshot(copy)
            await self.lab.pause(dice.uniform(10, 40))
            with self.lab.fault("restore", [name], is_backup=is_backup):
                await host.stop()
                host.remove_home()
                if is_backup:
                    await host.mesh("restore", copy)
                else:
                    shutil.move(copy, host.home)
                await host.start(wait_s=30)
                await self.lab.pause(15)
                await self.operator.mend(host)
                await self.lab.enrol(host)

    async def clone(self, dice: Random) -> None:
        """Run a home on a second host too, perhaps across a partition, which forks its log."""
        lab = self.lab
        twin = lab.hosts["twin"]
        side = [twin.name, dice.choice(["h2", "h4"])]
        others = [name for name in lab.hosts if name not in side]
        losses = both_ways(side, others) if dice.random() < 0.6 else []
        async with twin.lock, self._victim(dice, ["h3", "h5"]) as host:
            await twin.program.prepare()
            with lab.fault("clone", [host.name, twin.name], losses):
                with lab.network.dropping(losses):
                    await asyncio.sleep(2)
                    await host.take_snapshot(twin.home)
                    twin.node_name = host.node_name
                    twin.node_id = host.node_id
                    await twin.start()
                    await lab.pause(dice.uniform(15, 30))
                await asyncio.sleep(15)
                await self.operator.part_twins(host, twin)

    # Members.

    async def _lend_threads(self, guest: Host, seconds: int) -> None:
        """Give a guest a grant on `THREADS`, and wait for its end."""
        lab = self.lab
        await lab.founder.mesh(
            "grant", guest.node_id, THREADS, "--role=worker", f"--ttl={seconds}s"
        )
        # A node gives its tasks back shortly before. The checkers treat that as a revocation.
        await asyncio.sleep(seconds - 5)
        with lab.fault("revoke", [guest.name], is_expiry=True):
            await asyncio.sleep(10)

    async def guests(self) -> None:
        """
        Let members come, work for a while, and leave or be revoked.

        Every other one is restricted to one folder, and has a grant on the rest that expires.
        """
        lab = self.lab
        dice = lab.dice("guests")
        guest = lab.hosts["guest"]
        is_restricted = lab.seed % 2 == 0
        while await lab.pause(dice.uniform(10, 40)):
            is_restricted = not is_restricted
            guest.node_name = f"guest{next(self._numbers)}"
            is_revoked = dice.random() < 0.5
            with lab.fault("join", [guest.name]):
                await lab.admit(
                    guest, **{"under": ASYNC, "role": "worker"} if is_restricted else {}
                )
            guest.is_client = not (is_revoked or is_restricted)
            if is_restricted:
                await self._lend_threads(guest, dice.randint(15, 30))
            await lab.pause(dice.uniform(50, 110))
            guest.is_client = False
            with lab.fault("revoke" if is_revoked else "leave", [guest.name]):
                if is_revoked:
                    await self.operator.revoke(guest.node_id)
                    await lab.pause(15)
                    await guest.stop(signal.SIGTERM)
                else:
                    await self.operator.retire(guest)
            guest.remove_home()
