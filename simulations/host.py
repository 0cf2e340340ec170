"""
A simulated host: an engine with a disk and clocks, driven like a real node.

The order is the same as in the real driver. All waiting inputs form one batch, and its records form
one commit, which takes time. Effects after a `Persist` happen after the commit, or never if the
host dies or the commit fails. Inputs that arrive during a commit form the next batch.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final, assert_never

from attrs import define, field, frozen

from capability.keys import Signer
from mesh.core.effects import (
    Connect,
    Disconnect,
    Effect,
    Emit,
    Log,
    Persist,
    ReadRange,
    Reply,
    Send,
    StoreRange,
)
from mesh.core.errors import MeshError, RemoteError, StorageError
from mesh.core.inputs import Address, Found, Input, Now, Received, Submit, Swapped, Tick
from mesh.core.limits import BATCH_INPUTS_MAX, TICK_MS_MIN
from mesh.core.records import Record
from mesh.engine.engine import Engine, EngineConfig
from mesh.engine.wire import is_broadcast
from mesh.gossip.bursts import BURST_MS
from simulations.clock import HostClock
from simulations.disk import JOB_US, Blobs, Disk

if TYPE_CHECKING:
    from simulations.byzantine import Attacker
    from simulations.world import World

#: The port of every host. A host's name serves as its address.
PORT: Final = 7420
#: The time until a dead process is up again, in µs: the supervisor's delay plus start-up.
RESTART_US: Final = 1_500_000
#: Log lines that a host keeps.
LINES_MAX: Final = 256
#: The delay before rebuilding the engine after a second consecutive failed commit, in µs. It
#: doubles up to the maximum. Source: `mesh.node.driver.RECOVER_S_MIN` and `RECOVER_S_MAX`.
RECOVER_US_MIN: Final = 500_000
RECOVER_US_MAX: Final = 15_000_000


@frozen
class CrashPoint:
    """A fault that crashes a host during its next disk commit of at least *records* records."""

    name: str
    records: int = 1
    #: Whether that commit survives; None for a random choice.
    keeps: bool | None = None


@define(eq=False, repr=False)
class Host:
    """A simulated machine that runs the real engine. `engine` is None while its process is down."""

    world: World
    number: int
    name: str
    region: str
    signer: Signer
    disk: Disk
    rng: Random
    clock: HostClock = field(factory=HostClock)
    blobs: Blobs = field(factory=Blobs, kw_only=True)
    #: Whether it advertises its address for peer exchange. Otherwise it keeps only its configured
    #: links.
    is_open: bool = True
    #: False excludes its log and state from all checks.
    is_honest: bool = True
    #: The attacker that controls it or is about to. It then accepts no client writes.
    attacker: Attacker | None = None
    #: Its disk was restored from an older copy, and it may not know the length of its log yet.
    was_restored: bool = False
    #: Others may store entries of its log that it lacks, possibly the only copies.
    may_lack_own_entries: bool = False
    #: It will never be started again.
    is_gone: bool = False
    engine: Engine | None = None
    #: Incremented at each start, which cancels whatever was scheduled for an earlier one.
    incarnation: int = 0
    is_paused: bool = False
    #: The machine has no power, so dials to it time out.
    is_powered_off: bool = False
    inbox: deque[Input] = field(factory=deque)
    #: Peer addresses, as if from a configuration file.
    hints: dict[Address, Found] = field(factory=dict)
    lines: deque[Log] = field(factory=lambda: deque(maxlen=LINES_MAX))
    failed_commits: int = 0
    crash_point: CrashPoint | None = None
    #: Consecutive failed commits.
    _failures: int = 0
    #: A commit that finished while the process was paused.
    _paused_commit: tuple[Sequence[Input], list[Effect]] | None = None
    _is_committing: bool = False
    _requests: int = 0
    _wake_us: int | None = None
    #: Until when gossip waits on a busy host, as in the driver.
    _gather_until_us: int = 0
    _alarm_fired: bool = False
    _ticked_ms: int = -TICK_MS_MIN

    # -- state and inputs -----------------------------------------------------------------------

    @property
    def is_up(self) -> bool:
        """Whether the host's node process exists, either running or paused."""
        return self.engine is not None

    @property
    def is_committing(self) -> bool:
        """Whether a disk commit is in progress, so that the engine's state is not yet durable."""
        return self._is_committing

    @property
    def running(self) -> Engine:
        """The engine of a host that is up."""
        assert self.engine is not None, f"simulated host {self.name} is not running"
        return self.engine

    @property
    def address(self) -> Address:
        return (self.name, PORT)

    @property
    def now(self) -> Now:
        """This host's clocks at this instant."""
        return self.clock.now(self.world.now_us)

    def next_request(self) -> int:
        self._requests += 1
        return self._requests

    def put(self, item: Input) -> None:
        """Deliver an input to the host's engine; it is lost if the host is down."""
        if self.engine is None:
            return
        self.inbox.append(item)
        self._process_inbox()

    def add_peer(self, address: Address) -> None:
        """Configure the address of a peer for this host to dial, also after restarts."""
        self.hints[address] = found = Found(address, "configuration")
        self.put(found)

    # -- life cycle -----------------------------------------------------------------------------

    def start(self) -> None:
        """Start the process from its disk, unless the disk is damaged."""
        assert self.engine is None, f"{self.name} is already running"
        assert not self.is_gone, f"cannot start {self.name}: it was permanently removed"
        self.is_powered_off = False
        if self.disk.unreadable:
            self.lines.append(Log("error", "the log is damaged; run `mesh doctor`"))
            return
        listen = (self.address,) if self.is_open else ()
        beat_ms = self.world.beat_ms
        config = EngineConfig(
            self.name,
            region=self.region,
            listen=listen,
            beat_ms=beat_ms,
            chooses_links=self.is_open,
        )
        self.load(config, self.now)
        self.world.watch.started(self)
        self._begin()

    def restart(self, incarnation: int) -> None:
        """Start the process, unless it has been started since *incarnation*."""
        if self.incarnation == incarnation and self.engine is None and not self.is_gone:
            self.start()

    def load(self, config: EngineConfig, now: Now) -> None:
        """Build the host's protocol engine from its simulated disk, without starting it."""
        self.incarnation += 1
        self._is_committing = False
        self._wake_us = None
        self._gather_until_us = 0
        self._alarm_fired = False
        self._ticked_ms = -TICK_MS_MIN
        self.engine = Engine.load(
            self.disk.store,
            signer=self.signer,
            rng=self.rng,
            config=config,
            now=now,
            verifier=self.world.decoder.verifier,
        )
        self.engine.decode = self.world.decoder.message

    def _begin(self) -> None:
        self.inbox.extend(self.hints.values())
        effects = self.running.start(self.now)
        self._finish_batch((), effects + self.running.flush(self.now))
        self._process_inbox()

    def reload(self, swapped: Swapped) -> None:
        """Go on with a pruned database, in a batch of its own."""
        effects = self.step([(self.now, swapped)], self.now)
        self.world.watch.reloaded(self)
        self._finish_batch((swapped,), effects)
        self._process_inbox()

    def die(self, *, is_power_loss: bool = False, keeps: bool | None = None) -> None:
        """
        Kill the simulated node process, or cut its machine's power without notifying peers.

        Args:
            is_power_loss: Whether the machine loses power.
            keeps: Whether the disk commit in progress survives; random by default.
        """
        if self.engine is None:
            return
        survived = self.disk.crash(self.world.random, keeps=keeps)
        if survived:
            self.world.watch.recorded(self, survived)
        self.world.watch.died(self, survived=bool(survived))
        self.engine = None
        self._failures = 0
        self._paused_commit = None
        self.incarnation += 1
        self._is_committing = False
        self.is_paused = False
        self.is_powered_off = is_power_loss
        self.inbox.clear()
        self.world.network.unplug(self, is_silent=is_power_loss)

    def pause(self) -> None:
        """Suspend the process like SIGSTOP; inputs queue up until `resume`."""
        self.is_paused = True
        self.world.network.start_timeouts(self)

    def resume(self) -> None:
        self.is_paused = False
        self.world.network.resume_links(self)
        if self._paused_commit is not None:
            paused_commit, self._paused_commit = self._paused_commit, None
            self._committed(self.incarnation, *paused_commit)
        self._process_inbox()

    # -- the step -------------------------------------------------------------------------------

    def _process_inbox(self) -> None:
        """Feed batches of queued inputs to the engine, until one awaits a disk commit."""
        while self.engine is not None and not self._is_committing and not self.is_paused:
            inputs = [] if self._is_gathering() else self._collect()
            if not inputs:
                self._set_alarm()
                return
            self._batch(inputs)

    def _is_gathering(self) -> bool:
        return (
            self.world.now_us < self._gather_until_us
            and not self._alarm_fired
            and all(type(item) is Received and is_broadcast(item.data) for item in self.inbox)
        )

    def _begin_gathering(self) -> None:
        self._gather_until_us = self.world.now_us + 1_000 * BURST_MS
        self.world.after(1_000 * BURST_MS, self._process_inbox)

    def _collect(self) -> list[Input]:
        inputs: list[Input] = []
        inbox = self.inbox
        while inbox and len(inputs) < BATCH_INPUTS_MAX:
            inputs.append(inbox.popleft())
        # A deadline is handled only after its alarm has fired.
        if self._alarm_fired:
            self._alarm_fired = False
            deadline = self.running.deadline
            mono_ms = self.now.mono_ms
            if deadline is not None and mono_ms >= max(deadline, self._ticked_ms + TICK_MS_MIN):
                self._ticked_ms = mono_ms
                inputs.append(Tick())
        return inputs

    def _batch(self, inputs: Sequence[Input]) -> None:
        now = self.now
        self.world.trace.note(self.world.now_us, self.number, inputs)
        try:
            effects = self.step([(now, item) for item in inputs], now)
        except StorageError as error:
            self._fail(inputs, error)
            return
        self._finish_batch(inputs, effects)

    def step(self, timed_inputs: Sequence[tuple[Now, Input]], last: Now) -> list[Effect]:
        """Feed a batch of inputs to the engine; return the I/O it requests, unexecuted."""
        effects: list[Effect] = []
        engine = self.running
        for now, item in timed_inputs:
            effects += _handle(engine, item, now)
        return effects + engine.flush(last)

    def _finish_batch(self, inputs: Sequence[Input], effects: list[Effect]) -> None:
        self.world.watch.stepped(self, inputs, effects)
        if ahead := [effect for effect in effects if type(effect) is Send and effect.is_ahead]:
            self._execute_all(ahead)
            effects = [
                effect for effect in effects if not (type(effect) is Send and effect.is_ahead)
            ]
        records: list[Record] = []
        for effect in effects:
            if type(effect) is Persist:
                records += effect.records
        if not records:
            self.running.committed()
            self._execute_all(effects)
            return
        has_received = any(type(item) is Received for item in inputs)
        if has_received and self.running.broadcast.is_gathering(self.now):
            self._begin_gathering()
        self._is_committing = True
        if self.disk.slow_us:
            self.world.watch.fault_injected("slow_disk")
        delay_us = self.disk.begin(records)
        self.world.after(delay_us, self._committed, self.incarnation, inputs, effects)
        point = self.crash_point
        if point is not None and len(records) >= point.records:
            self.crash_point = None
            self.world.after(delay_us // 2, self._crash, self.incarnation, point)

    def _crash(self, incarnation: int, point: CrashPoint) -> None:
        if incarnation == self.incarnation:
            self.world.watch.fault_injected(point.name)
            self.die(keeps=point.keeps)
            self.world.after(RESTART_US, self.restart, self.incarnation)

    def _committed(self, incarnation: int, inputs: Sequence[Input], effects: list[Effect]) -> None:
        if incarnation != self.incarnation:
            return
        if self.is_paused:
            self._paused_commit = (inputs, effects)
            return
        self._is_committing = False
        try:
            records = self.disk.finish()
        except StorageError as error:
            self.world.watch.fault_injected("disk_full")
            self._fail(inputs, error)
            return
        self._failures = 0
        self.running.committed()
        self.world.watch.recorded(self, records)
        self.world.watch.committed(self, effects)
        self._execute_all(effects)
        self._process_inbox()

    def clock_changed(self) -> None:
        """Reschedule the engine's next timer after the host's clock was adjusted."""
        self._wake_us = None
        self._set_alarm()

    def _fail(self, inputs: Sequence[Input], error: MeshError) -> None:
        """
        Handle a storage error: fail the batch's writes and reload the engine from the disk.

        Repeated failures delay the reload with exponential backoff.
        """
        self.failed_commits += 1
        self._failures += 1
        for item in inputs:
            if isinstance(item, Submit):
                self.world.watch.answered(self, Reply(item.request, error=error))
        self.inbox.clear()
        self.world.network.unplug(self, is_silent=False)
        self.engine = None
        if self._failures == 1:
            self.start()
            return
        self.incarnation += 1
        self._is_committing = False
        pause_us = min(RECOVER_US_MIN * 2 ** min(self._failures - 2, 10), RECOVER_US_MAX)
        self.world.after(pause_us, self.restart, self.incarnation)

    def _execute_all(self, effects: Sequence[Effect]) -> None:
        network = self.world.network
        for effect in effects:
            match effect:
                case Send(link, data):
                    self._send(link, data)
                case Persist():
                    pass
                case Emit(events):
                    self.world.watch.emitted(self, events)
                case Reply():
                    self.world.watch.answered(self, effect)
                case Connect(address, node):
                    network.dial(self, address, node)
                case Disconnect(link, reason):
                    network.disconnect(self, link, reason)
                case Log():
                    self.lines.append(effect)
                case ReadRange() | StoreRange():
                    self.world.after(JOB_US, self._run_file_job, self.incarnation, effect)
                case _:
                    assert_never(effect)

    def _send(self, link: int, data: bytes) -> None:
        outgoing = data if self.attacker is None else self.attacker.filter_message(link, data)
        if outgoing is not None:
            self.world.network.send(self, link, outgoing)

    def _run_file_job(self, incarnation: int, job: ReadRange | StoreRange) -> None:
        if incarnation == self.incarnation:
            self.put(self.blobs.run(job, is_full=self.disk.is_full))

    # -- time -----------------------------------------------------------------------------------

    def _set_alarm(self) -> None:
        if self._is_committing or self.engine is None:
            return
        deadline = self.engine.deadline
        if deadline is None:
            return
        due_ms = max(deadline, self._ticked_ms + TICK_MS_MIN)
        due_us = max(self.clock.true_us(due_ms), self.world.now_us)
        # An earlier alarm rechecks the deadline when it fires, so few alarms are needed.
        if self._wake_us is None or due_us < self._wake_us:
            self._wake_us = due_us
            self.world.at(due_us, self._on_alarm, self.incarnation, due_us)

    def _on_alarm(self, incarnation: int, due_us: int) -> None:
        if incarnation != self.incarnation or due_us != self._wake_us:
            return
        self._wake_us = None
        self._alarm_fired = True
        self._process_inbox()


def _handle(engine: Engine, item: Input, now: Now) -> list[Effect]:
    """Handle one input like the real driver: bad bytes close the link, other errors are bugs."""
    try:
        return engine.handle(item, now)
    except RemoteError as error:
        link = getattr(item, "link", None)
        return [] if link is None else [Disconnect(link, error.code)]
