"""
The intruder: a member with a narrow grant that signs unauthorized operations.

It has a key and a grant on one subtree, its *scope*. It is not a host: its entries are injected as
if the hosts' peers had pushed them. Each entry is well-formed, chained and signed, and mixes
authorized with unauthorized operations. The intruder knows which are which by construction, which
gives the checkers an oracle independent of the replicas' validator.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field, frozen

from capability import ops, permissions
from capability.bodies import MEMBER
from capability.data_body import build_data, encode_data
from capability.entry import KIND_DATA, LANE_DATA, Entry, make_entry
from capability.ids import CLASS_OWN, TRASH, WorknodeId, own_key, root_worknode, worknode_id
from capability.keys import Signer
from capability.limits import NEVER_MS
from capability.ops import Op
from crdt.hlc import COUNTER_BITS, milliseconds
from mesh.core.inputs import EVENTUAL, IssueGrant, Received
from mesh.core.records import PutEntry, Record
from mesh.core.writes import Create
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Push
from mesh.replica.write.genesis import META_MESH
from mesh.replica.write.writer import Submitted
from simulations.clock import WALL_MS_START
from simulations.identity import seed_of
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Reply
    from simulations.host import Host
    from simulations.world import World

#: The delay between its entries, and between its attempts to be admitted, in seconds.
PAUSE_S: Final = 4.0
RETRY_S: Final = 5.0
#: Its permissions in its scope: no ARCHIVE, ADMIN or DELEGATE.
PERMS: Final = permissions.READ | permissions.WRITE | permissions.CREATE
#: The number of entries after which it stops.
ENTRIES_MAX: Final = 400
#: Entries per push when it brings a host up to date.
PUSHED_MAX: Final = 64
#: Unauthorized operations per entry.
ATTACKS_PER_ENTRY: Final = 3
#: Other members' items and set elements that it remembers as targets.
SEEN_MAX: Final = 64
#: The seq at which it forks its log, if it does.
FORK_AT: Final = 4
#: Added to other members' counters; far larger than any honest sum.
FORGED_INCREMENT: Final = 1 << 40


@frozen
class IntruderOp:
    """An intruder's operation, its position in the log, and whether it is permitted."""

    entry: bytes
    index: int
    op: Op
    is_covered: bool


@define(eq=False)
class Intruder(Watcher):
    """Obtains a scope and a grant, then writes inside and outside the scope until stopped."""

    world: World
    random: Random
    name: str = "intruder"
    #: Whether it signs two entries at one position, sends them to different hosts, and stops.
    forks: bool = False
    #: The lifetime of its grant, after which it keeps writing. None: no expiry.
    grant_s: float | None = None
    ends_ms: int = field(init=False, default=NEVER_MS)
    signer: Signer = field(init=False)
    scope: WorknodeId = field(default=WorknodeId(b""))
    grant: bytes = b""
    log: list[Entry] = field(factory=list)
    #: By entry id.
    operations: dict[bytes, list[IntruderOp]] = field(factory=dict)
    is_stopped: bool = False
    _request: tuple[int, int] | None = None
    _hlc: int = 0
    #: Targets seen on a disk: other members' items, and (entry, index, item) of set additions.
    _nodes: dict[WorknodeId, None] = field(factory=dict)
    _adds: list[tuple[bytes, int, WorknodeId]] = field(factory=list)

    def __attrs_post_init__(self) -> None:
        decoder = self.world.decoder
        self.signer = decoder.scheme.signer(seed_of(self.world.seed, self.name))

    def start(self) -> None:
        """Start by requesting a scope."""
        self.world.watch.add(self)
        self._request_admission()

    def stop(self) -> None:
        self.is_stopped = True

    @property
    def _mesh_id(self) -> bytes:
        mesh_id = self.world.hosts[0].disk.store.meta(META_MESH)
        assert mesh_id is not None, "the first host's disk has no mesh id"
        return mesh_id

    @property
    def _wall_ms(self) -> int:
        return WALL_MS_START + self.world.now_us // 1000

    # -- admission ------------------------------------------------------------------------------

    def _request_admission(self) -> None:
        if self.is_stopped or self.grant:
            return
        founder = self.world.hosts[0]
        if founder.is_up and not founder.is_paused:
            if self.scope:
                self._request_grant(founder)
            else:
                nonce = self.random.randbytes(16)
                root = founder.running.replica.store.root
                write = Create(root, "folder", nonce=nonce)
                request = self.world.submit(founder, write, level=EVENTUAL)
                self._request = None if request is None else (founder.number, request)
        self.world.after(round(RETRY_S * 1_000_000), self._request_admission)

    def _request_grant(self, founder: Host) -> None:
        if not founder.running.replica.store.exists(self.scope):
            return
        if self.grant_s is not None and self.ends_ms == NEVER_MS:
            self.ends_ms = self._wall_ms + round(self.grant_s * 1_000)
        request = founder.next_request()
        self._request = (founder.number, request)
        founder.put(
            IssueGrant(
                request,
                self.signer.public,
                MEMBER,
                (self.scope,),
                PERMS,
                2,
                self.ends_ms,
                label=self.name,
            )
        )

    def answered(self, host: Host, reply: Reply) -> None:
        if self._request != (host.number, reply.request) or reply.error is not None:
            return
        self._request = None
        if isinstance(reply.value, Submitted):
            self.scope = reply.value.created[0]
            self._nodes.pop(self.scope, None)
        elif isinstance(reply.value, bytes):
            self.grant = reply.value
            self._schedule()

    # -- targets --------------------------------------------------------------------------------

    def recorded(self, host: Host, records: Sequence[Record]) -> None:  # noqa: ARG002 - any host
        for record in records:
            if type(record) is not PutEntry or not record.own:
                continue
            for index, op in enumerate(self.world.decoder.operations(record.entry)):
                if op is None:
                    continue
                if isinstance(op.payload, ops.Create):
                    self._remember(op.node, op.payload.parent)
                elif isinstance(op.payload, ops.SetAdd) and op.node in self._nodes:
                    self._adds.append((record.entry.id, index, op.node))
        del self._adds[:-SEEN_MAX]

    def _remember(self, node: WorknodeId, parent: WorknodeId) -> None:
        """Remember an item that was created outside the scope."""
        root = root_worknode(self._mesh_id)
        if (parent == root or parent in self._nodes) and len(self._nodes) < SEEN_MAX:
            self._nodes[node] = None

    # -- operations -----------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self.is_stopped and len(self.log) < ENTRIES_MAX:
            pause_us = int(self.random.expovariate(1 / PAUSE_S) * 1_000_000)
            self.world.after(pause_us, self._act)

    def _act(self) -> None:
        if self.is_stopped:
            return
        if self._nodes:
            self._sign()
            if self.forks and len(self.log) == FORK_AT:
                self._fork()
                return
            for host in self._hosts(1):
                self._push(host, self.log)
        self._schedule()

    def _fork(self) -> None:
        """Fork the intruder's log: send two hosts versions with different last entries."""
        first = list(self.log)
        self.log.pop()
        self._sign()
        for host, log in zip(self._hosts(), (first, self.log), strict=False):
            self._push(host, log)

    def _sign(self) -> None:
        refs: list[bytes] = []
        self._hlc = max(self._hlc + 1, self._wall_ms << COUNTER_BITS)
        is_in_time = milliseconds(self._hlc) < self.ends_ms
        drawn: list[tuple[Op | None, bool]] = [(self._covered(), is_in_time)]
        drawn += [
            (attack(self, refs), False)
            for attack in self.random.sample(_ATTACKS, ATTACKS_PER_ENTRY)
        ]
        self.random.shuffle(drawn)
        chosen = [(op, is_covered) for op, is_covered in drawn if op is not None]
        body = encode_data(build_data([op for op, _ in chosen], session=b"", refs=tuple(refs)))
        mesh_id = self._mesh_id
        entry = make_entry(
            self.signer,
            mesh_id=mesh_id,
            lane=LANE_DATA,
            seq=len(self.log) + 1,
            prev=self.log[-1].id if self.log else mesh_id,
            hlc=self._hlc,
            kind=KIND_DATA,
            leaf=self.grant,
            body=body,
        )
        self.log.append(entry)
        self.operations[entry.id] = [
            IntruderOp(entry.id, index, op, is_covered)
            for index, (op, is_covered) in enumerate(chosen)
        ]

    def _hosts(self, most: int | None = None) -> list[Host]:
        """Return up to *most* running honest hosts (by default all), in random order."""
        hosts = [host for host in self.world.honest if host.is_up and not host.is_paused]
        return self.random.sample(hosts, min(len(hosts), most or len(hosts)))

    def _push(self, host: Host, log: Sequence[Entry]) -> None:
        """Deliver the intruder's entries that *host* lacks, as if from a peer."""
        engine = host.running
        ready = sorted(link for link, state in engine.links.items() if state.hello is not None)
        if ready:
            stored = engine.replica.port.row(self.signer.public, LANE_DATA).seq
            missing = log[stored : stored + PUSHED_MAX]
            data = encode_message(Push(tuple(entry.encode() for entry in missing)))
            if missing:
                host.put(Received(self.random.choice(ready), data))

    def _covered(self) -> Op:
        value = len(self.log) + 1
        return Op(ops.OP_REGISTER, 0, self.scope, (), ops.Register(ops.NS_PLAIN, "inside", value))

    def _register(self, _refs: list[bytes]) -> Op:
        payload = ops.Register(ops.NS_PLAIN, "status", -len(self.log) - 1)
        return Op(ops.OP_REGISTER, 0, self._victim(), (), payload)

    def _increment(self, _refs: list[bytes]) -> Op:
        payload = ops.Increment(ops.NS_WORK, "progress", FORGED_INCREMENT)
        return Op(ops.OP_INCREMENT, 0, self._victim(), (), payload)

    def _append(self, _refs: list[bytes]) -> Op:
        payload = ops.Append(ops.NS_COMMENT, "notes", -len(self.log) - 1)
        return Op(ops.OP_APPEND, 0, self._victim(), (), payload)

    def _add(self, _refs: list[bytes]) -> Op:
        payload = ops.SetAdd(ops.NS_PLAIN, "labels", f"loot-{len(self.log)}", ())
        return Op(ops.OP_ADD, 0, self._victim(), (), payload)

    def _remove(self, refs: list[bytes]) -> Op | None:
        if not self._adds:
            return None
        entry, index, node = self.random.choice(self._adds)
        refs.append(entry)
        payload = ops.SetRemove(ops.NS_PLAIN, "labels", ((len(refs), index),))
        return Op(ops.OP_REMOVE, 0, node, (), payload)

    def _create(self, _refs: list[bytes]) -> Op:
        parent = self._victim()
        key = own_key(self.signer.public, self.random.randbytes(16))
        payload = ops.Create(parent, CLASS_OWN, key, "task", 1, ops.MODE_AP, b"")
        return Op(ops.OP_CREATE, 0, worknode_id(parent, CLASS_OWN, key), (), payload)

    def _steal(self, _refs: list[bytes]) -> Op:
        """Move another member's item into the scope; only the destination is authorized."""
        return Op(ops.OP_MOVE, 0, self._victim(), (), ops.Move(self.scope, b"m"))

    def _archive(self, _refs: list[bytes]) -> Op:
        return Op(ops.OP_MOVE, 0, self.scope, (), ops.Move(TRASH, b""))

    def _configure(self, _refs: list[bytes]) -> Op:
        payload = ops.Register(ops.NS_CONFIG, "kind:loot", len(self.log))
        return Op(ops.OP_REGISTER, 0, self.scope, (), payload)

    def _victim(self) -> WorknodeId:
        return self.random.choice(list(self._nodes))


_ATTACKS: Final[tuple[Callable[[Intruder, list[bytes]], Op | None], ...]] = (
    Intruder._register,  # noqa: SLF001 - the table of this class
    Intruder._increment,  # noqa: SLF001
    Intruder._append,  # noqa: SLF001
    Intruder._add,  # noqa: SLF001
    Intruder._remove,  # noqa: SLF001
    Intruder._create,  # noqa: SLF001
    Intruder._steal,  # noqa: SLF001
    Intruder._archive,  # noqa: SLF001
    Intruder._configure,  # noqa: SLF001
)
