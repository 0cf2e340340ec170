"""
The members of a mesh that prunes, and what happens to them besides the run's faults.

Host 0 is the keeper, and host 1 also invites. Host 2 is a laptop that works offline across several
prunings. Each further host may leave with it, be copied so that its log forks, or be revoked.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import NodeKey
from mesh.core.inputs import Adopt, Received, Revoke
from mesh.core.writes import Create
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Push
from mesh.replica.authority.adopt import adoptable_entries
from mesh.replica.authority.revoke import membership_of
from simulations.checkers.pruning import CLASSES
from simulations.faults.sampling import between
from simulations.pruning.pruners import Pruners
from simulations.pruning.work import Work
from simulations.strike import SECOND_US

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

_LAPTOP: Final = 2
#: The mean time between one host's requests, in seconds.
_WRITE_S: Final = 2.0
_RUNNER_MS: Final = 6_000


@define(eq=False)
class PruningLoad:
    """Makes the hosts write, come and go, and the keeper prune about every *every_s* seconds."""

    world: World
    every_s: float
    _random: Random = field(init=False)
    _work: Work = field(init=False)
    _is_stopped: bool = False

    def start(self) -> None:
        world = self.world
        self._random = Random(world.random.getrandbits(64))
        self._work = Work(world, self._random)
        world.one(Pruners).may_crash = True
        for checker in CLASSES:
            world.one(checker)
        for host in world.hosts:
            self._keep_writing(host)
        self._within(0.7, 1.3, self._prune)
        self._within(0, 2, self._invite_runner)
        self._within(1, 5, self._invite_newcomer)
        if len(world.hosts) > _LAPTOP:
            self._within(0.5, 2, self._leave, world.hosts[_LAPTOP + 1 :])
        for host in world.hosts[_LAPTOP + 1 :]:
            if self._random.random() < 0.4:
                self._within(1, 4, self._revoke, host)

    def stop(self) -> None:
        self._is_stopped = True
        self.world.one(Pruners).may_crash = False
        for host in self.world.hosts:
            if not host.is_honest:
                self._remove(host)

    def _within(self, low: float, high: float, action: Callable[..., None], *args: object) -> None:
        """Schedule *action* for between *low* and *high* intervals of pruning from now."""

        def act() -> None:
            if not self._is_stopped:
                action(*args)

        self.world.after(round(self._random.uniform(low, high) * self.every_s * SECOND_US), act)

    def _keep_writing(self, host: Host) -> None:
        if host.is_up and not host.is_paused:
            self._work.write(host)
        if not host.is_gone:
            self._within(0, 2 * _WRITE_S / self.every_s, self._keep_writing, host)

    def _prune(self) -> None:
        self.world.one(Pruners).issue(self.world.hosts[0])
        self._within(0.3, 1.7, self._prune)

    def _invite(self, then: Callable[[Host], None], for_ms: int | None = None) -> None:
        inviter = self._random.choice(self.world.hosts[:_LAPTOP])
        name = f"new{self.world.now_us}"
        if inviter.is_up:
            self.world.invite(name, by=inviter, is_open=False, for_ms=for_ms, then=then)

    def _invite_newcomer(self) -> None:
        self._invite(self._keep_writing)

    def _invite_runner(self) -> None:
        def run(host: Host) -> None:
            if host.is_up:
                self._work.run_task(host)

        def joined(host: Host) -> None:
            # It will not be there at the end.
            host.is_honest = False
            self.world.after(2 * SECOND_US, run, host)
            self.world.after(_RUNNER_MS * 1000, self._remove, host)

        self._invite(joined, _RUNNER_MS)
        self._within(2, 5, self._invite_runner)

    def _remove(self, host: Host) -> None:
        host.die()
        host.is_gone = True

    def _leave(self, others: list[Host]) -> None:
        """Cut the laptop off, perhaps with other hosts or copies of them, which may split too."""
        world = self.world
        away = [_LAPTOP]
        for host in others:
            draw = self._random.random()
            if draw < 0.5 and host.is_honest:
                away.append(self._fork(host).number)
            elif draw < 0.85:
                away.append(host.number)
        for side in [away] if self._random.random() < 0.7 else [[it] for it in away]:
            pairs = between(side, [it.number for it in world.hosts if it.number not in side])
            world.cut(pairs)
            self._within(0.3, 4, world.restore, pairs)

    def _fork(self, host: Host) -> Host:
        """Run a copy of a host, whose entries reach the laptop and perhaps another host."""
        twin = self.world.clone(host)
        root = twin.running.replica.store.root
        self.world.watch.fault_injected("double")
        for copy in (host, twin):
            task = Create(root, "task", nonce=self._random.randbytes(16))
            self.world.after(1, self.world.submit, copy, task)
        self._keep_writing(twin)
        self._within(0.6, 1.5, self._remove, twin)
        if self._random.random() < 0.5:
            self._within(0, 1, self._leak, twin, self._random.choice(self.world.hosts[:_LAPTOP]))
        return twin

    def _leak(self, twin: Host, to: Host) -> None:
        entries = (it.entry for it in twin.disk.store.entries() if not it.entry.is_blanked)
        own = tuple(it.encode() for it in entries if it.header.author == twin.signer.public)
        links = (
            [link for link, state in to.running.links.items() if state.hello] if to.is_up else []
        )
        if own and links:
            to.put(Received(links[0], encode_message(Push(own))))

    def _revoke(self, host: Host) -> None:
        keeper = self.world.hosts[0]
        if not keeper.is_up:
            return
        host.is_honest = False
        # What it has acknowledged no longer binds.
        self.world.watch.disk_replaced(host)
        self.world.watch.fault_injected("revocation")
        grants = membership_of(keeper.running.replica.entry_store, host.signer.public)
        since_ms = self._random.choice((None, keeper.now.wall_ms - self._random.randrange(40_000)))
        keeper.put(Revoke(keeper.next_request(), tuple(grants), since_ms))
        self._within(0.5, 1, self._remove, host)
        self._within(0, 2, self._adopt, host.signer.public)

    def _adopt(self, author: NodeKey) -> None:
        keeper = self.world.hosts[0]
        if not keeper.is_up:
            return
        if entries := adoptable_entries(keeper.running.replica.entry_store, author, None):
            self.world.watch.fault_injected("adoption")
            keeper.put(Adopt(keeper.next_request(), author, tuple(entries)))
