"""
The peer protocols other than entry replication, driven uniformly by the engine.

To add one, implement `LinkMachine`, create it in `Machines.of`, and register its messages in
`mesh.engine.wire`.
"""

from __future__ import annotations

from functools import partial

from capability.errors import FormError
from capability.ids import NodeKey
from capability.ops import OP_CLAIM, OP_REGISTER, Claim, Op, Register
from capability.succession import read_voters
from crdt.classes import frozen
from crdt.codec import INT_MAX
from mesh.consensus.group import MeshLog
from mesh.consensus.holdings import Held
from mesh.consensus.messages import Ask, AskChange, AskSuccession
from mesh.consensus.registers import check_change
from mesh.consensus.voting import Voting
from mesh.core.effects import Effect
from mesh.core.inputs import Confirm, Decide, DecideValue, FileInput, Idle, Leave, Now, PassOn
from mesh.core.ports import LinkMachine, LogReader, Peer
from mesh.engine.hello import EngineConfig, is_member
from mesh.engine.peer_exchange import Introductions
from mesh.engine.wire import encode_message
from mesh.gossip.membership import Membership
from mesh.gossip.messages import Hello
from mesh.gossip.pinned_links import need
from mesh.gossip.views import Views
from mesh.replica.bootstrap.backfill import Following
from mesh.replica.bootstrap.sender import Lending
from mesh.replica.replica import Replica
from mesh.replica.rights import would_count
from mesh.swarm.confirmations import Confirmations
from mesh.swarm.heartbeats import FEATURE_BEATS, Beats
from mesh.swarm.progress import Progress
from mesh.transfer.machine import FileTransfer
from mesh.worknode.levels import level_of, seen
from mesh.worknode.voters import named


@frozen
class Machines:
    """The state machines in notification order. Some are also accessible by name."""

    all: tuple[LinkMachine, ...]
    beats: Beats
    voting: Voting
    lending: Lending
    files: FileTransfer
    confirmations: Confirmations

    @classmethod
    def of(
        cls, replica: Replica, reader: LogReader, membership: Membership, config: EngineConfig
    ) -> Machines:
        """Create the state machines of one node."""
        beats = Beats(
            mesh_id=replica.mesh_id,
            signer=replica.signer,
            verify=replica.admission.notary.verify,
            is_member=partial(is_member, replica),
            encode=encode_message,
            beat_ms=config.beat_ms,
            region=config.region,
        )
        views = Views(
            own=replica.author,
            region=config.region,
            membership=membership,
            alive=beats.alive,
            encode=encode_message,
            random=membership.random,
            beat_ms=config.beat_ms,
            chooses=FEATURE_BEATS,
        )
        # Link selection learns its candidates from heartbeats.
        is_choosing = config.chooses_links and config.beat_ms > 0
        if is_choosing:
            membership.choose = views.choose
        introductions = Introductions(membership, replica, encode_message)
        chosen = (views,) if is_choosing else ()
        lending = Lending(replica, reader, encode_message)
        following = Following.load(replica, reader, encode_message, partial(need, membership))
        voting = Voting(
            signer=replica.signer,
            log=MeshLog(
                partial(_is_over, replica),
                partial(_may_claim, replica),
                partial(_may_leave, replica),
                partial(_may_change, replica),
                partial(_decided, replica),
            ),
            meta=reader.meta,
            encode=encode_message,
            random=membership.random,
            reach=partial(need, membership),
        )
        files = FileTransfer.create(replica.author, encode_message, partial(need, membership))
        confirmations = Confirmations(replica.port, beats, encode_message)
        progress = Progress(beats, lambda: replica.store, replica.pending, encode_message)
        machines = (introductions, *chosen, beats, lending, following, voting, files)
        return cls(
            (*machines, confirmations, progress), beats, voting, lending, files, confirmations
        )

    def do(
        self, item: Idle | Confirm | Leave | Decide | DecideValue | PassOn | FileInput, now: Now
    ) -> list[Effect]:
        """Route a local request to its state machine."""
        if isinstance(item, FileInput):
            return self.files.local(item, now)
        match item:
            case Idle():
                return self.beats.agents(item)
            case Confirm():
                return self.confirmations.confirm(item, now)
            case Leave(request):
                return self.voting.leave(request, now)
            case _:
                return self.voting.decide(item, now)

    def ready(self, link: int, key: NodeKey, hello: Hello, now: Now) -> list[Effect]:
        """Notify all state machines that the hello of *key* was accepted."""
        peer = Peer(key, hello.features, hello.addresses, hello.region)
        return [effect for machine in self.all for effect in machine.ready(link, peer, now)]

    def closed(self, link: int) -> None:
        """Notify all state machines of a closed link, which may never have been ready."""
        for machine in self.all:
            machine.closed(link)

    def hear(self, message: object) -> bool:
        """Whether one of the state machines handles this message."""
        return any(isinstance(message, machine.hears) for machine in self.all)

    def handle(self, link: int, message: object, now: Now) -> list[Effect]:
        """Route a message to its state machine. Raises ProtocolViolation."""
        machine = next(each for each in self.all if isinstance(message, each.hears))
        return machine.handle(link, message, now)

    def tick(self, now: Now) -> list[Effect]:
        """Do any work that is due after time has passed or the replica has changed."""
        return [effect for machine in self.all for effect in machine.tick(now)]

    @property
    def deadline(self) -> int | None:
        """When a `tick` is due, in monotonic ms."""
        dues = (machine.deadline for machine in self.all)
        return min((due for due in dues if due is not None), default=None)


def _is_over(replica: Replica, held: Held) -> bool:
    """Whether the log shows that a claim has ended: released, finished or taken over."""
    store = replica.store
    record, course = store.worknodes.get(held.node), store.course(held.node)
    # Attempt numbers continue from those that earlier voters granted.
    bases = [] if record is None else [s.base for s in record.seats if s.lot == held.lot]
    claim = course.claims.get((held.holder, bases[0] + held.index)) if bases else None
    if claim is None or claim is course.holder:
        return False
    # A claim on an ended task may follow a reopening that has not arrived here yet.
    return not (course.is_ended and claim.at in course.late)


def _may_claim(replica: Replica, author: NodeKey, ask: Ask) -> bool:
    """Whether a claim by *author* would be valid, and the lot matches the named task."""
    claim = Op(OP_CLAIM, 0, ask.node, (), Claim(1, 0))
    return _is_its_lot(replica, ask) and would_count(replica, author, claim)


def _is_its_lot(replica: Replica, ask: Ask | AskSuccession) -> bool:
    record = replica.store.worknodes.get(ask.node)
    return record is not None and any(seat.lot == ask.lot for seat in record.seats)


def _may_leave(replica: Replica, ask: AskSuccession) -> bool:
    """Whether the lot matches the task, and the requested voters are its configured ones."""
    try:
        read_voters(ask.keys)
    except FormError:
        # The task would become permanently undecidable.
        return False
    return _is_its_lot(replica, ask) and named(replica.store, ask.node)[1] == ask.keys


def _may_change(replica: Replica, author: NodeKey, ask: AskChange) -> bool:
    """Whether these voters decide the field, and a write by *author* would be valid."""
    try:
        check_change(ask)
    except FormError:
        return False
    name = ask.name.decode()
    level = level_of(replica.store, ask.node, name)
    voters = None if level is None else level.voters
    if voters is None or voters.lot != ask.lot:
        return False
    return would_count(
        replica, author, Op(OP_REGISTER, 0, ask.node, (), Register(ask.ns, name, None))
    )


def _decided(replica: Replica, ask: AskChange) -> int:
    """Return the field's last decision in the log, or `INT_MAX` if other voters now decide."""
    store, name = replica.store, ask.name.decode()
    level = level_of(store, ask.node, name)
    if level is None or level.voters is None or level.voters.lot != ask.lot:
        return INT_MAX
    return seen(store, ask.node, level, ask.ns, name)
