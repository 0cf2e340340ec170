"""Random histories in which members write concurrently, fork, exceed grants and skew clocks."""

from __future__ import annotations

from random import Random

from attrs import define, field

from capability import ops, permissions
from capability.bodies import CAVEAT_SESSION, SESSION, Scope
from capability.entry import KIND_DATA, KIND_ENCRYPTED, LANE_DATA, Entry
from capability.ids import TRASH, root_worknode, session_id
from capability.ops import Op, WireDot
from crdt.hlc import pack
from tests.capability.oracle import Proof
from tests.mesh.replica.raw_writer import (
    RawWriter,
    add,
    append,
    create,
    inc,
    move,
    multi,
    put,
    raw_writer,
    rem,
    root_writer,
)
from tests.mesh.replica.world import TODAY_MS, Mesh, new_mesh

#: How far future timestamps are ahead of the tests' wall clock.
FUTURE_MS = 3_600_000
SESSION_ID = session_id("agent")


@define
class History:
    """Generated entries, and fork proofs whose entries may or may not be among them."""

    mesh: Mesh
    entries: list[Entry] = field(factory=list)
    proofs: list[Proof] = field(factory=list)


@define
class _Generator:
    random: Random
    history: History
    root: RawWriter
    writers: list[RawWriter] = field(factory=list)
    nodes: list[bytes] = field(factory=list)
    #: Every add so far: (entry, index, op).
    adds: list[tuple[Entry, int, Op]] = field(factory=list)
    stamp: int = pack(TODAY_MS, 1)
    created_count: int = 0
    sessions: dict[bytes, bytes] = field(factory=dict)
    #: The revoked authors, whether or not the revocation is valid.
    revoked: set[bytes] = field(factory=set)

    def chance(self, percent: int) -> bool:
        return self.random.randrange(100) < percent

    def keep(self, entry: Entry) -> Entry:
        self.history.entries.append(entry)
        return entry

    def begin(self) -> None:
        mesh = self.history.mesh
        root = root_worknode(mesh.id)
        self.keep(mesh.genesis)
        bob, carol, dave, erin = (
            raw_writer(mesh, name) for name in ("bob", "carol", "dave", "erin")
        )
        for other in (bob, carol):
            self.keep(self.root.grant(other))
        first = create(root, shared=b"scope")
        inner = create(first.node, shared=b"inner")
        # Dave's grant is scoped deep in the tree, to an item that other authors' entries create.
        steps = ((1, b"scope"), (1, b"inner"))
        perms = permissions.READ | permissions.CREATE | permissions.OWN
        if self.chance(50):
            perms |= permissions.WRITE
        self.keep(self.root.grant(dave, scopes=(Scope(0, steps, inner.node),), perms=perms))
        self.keep(bob.grant(erin, perms=permissions.READ | permissions.COMMENT | permissions.WRITE))
        self.writers += [self.root, bob, carol, dave, erin]
        self.nodes += [root, first.node, inner.node]
        for op in (first, inner):
            if self.chance(85):
                self.write(self.random.choice((bob, carol)), [op])

    def write(self, by: RawWriter, operations: list[Op], refs: list[bytes] | None = None) -> None:
        self.stamp += self.random.choice((0, 1, 1, 5))
        hlc = max(self.stamp, by.tips[LANE_DATA][2] + 1)
        session, leaf = b"", by.leaf
        if by.author in self.sessions and self.chance(50):
            leaf = self.sessions[by.author]
            session = SESSION_ID if self.chance(80) else b""
        entry = by.data(*operations, refs=refs or (), hlc=hlc, session=session, leaf=leaf)
        self.keep(entry)
        for index, op in enumerate(operations):
            if op.code in (ops.OP_ADD, ops.OP_MULTI_VALUE, ops.OP_APPEND):
                self.adds.append((entry, index, op))

    def step(self) -> None:
        roll = self.random.randrange(100)
        by = self.random.choice(self.writers)
        if self.revoked and self.chance(8):
            self.adopt(by)
        if roll < 82:
            self.ops(by)
        elif roll < 87:
            self.fork(by)
        elif roll < 89:
            self.cut()
        elif roll < 91:
            self.adopt(by)
        elif roll < 94 and self.history.entries:
            tip = self.random.choice(self.history.entries)
            self.keep(self.root.pin(tip))
        elif roll < 96 and by.leaf:
            extra = raw_writer(self.history.mesh, f"extra{self.random.randrange(3)}")
            self.keep(by.grant(extra))
            self.writers.append(extra)
        elif roll < 98 and by.leaf and by.author not in self.sessions:
            grant = by.grant(
                by.author, akind=SESSION, caveats=((CAVEAT_SESSION, SESSION_ID),), label="agent"
            )
            self.sessions[by.author] = self.keep(grant).id
        else:
            # From a later version, or garbage with a valid signature: stored, but without effect.
            kind = self.random.choice((KIND_DATA, KIND_ENCRYPTED))
            self.keep(by.write(kind, b"\x93\x01\x02\x03"))

    def cut(self) -> None:
        """Revoke an author, by the root or a member; the cutoff may omit some authors' logs."""
        revoked = self.random.choice(self.writers)
        by = self.root if self.chance(80) else self.random.choice(self.writers)
        if revoked.leaf:
            known = [writer for writer in self.writers if self.chance(90)]
            self.keep(by.cut(revoked.leaf, known))
            self.revoked.add(revoked.author)

    def adopt(self, by: RawWriter) -> None:
        """Adopt an author's entries, whether or not they are valid."""
        data = [entry for entry in self.history.entries if entry.header.lane == LANE_DATA]
        if self.chance(80):
            data = [entry for entry in data if entry.header.author in self.revoked]
        if data:
            tip = self.random.choice(data)
            first = self.random.choice((1, tip.header.seq))
            self.keep((self.root if self.chance(60) else by).adopt(first, tip))

    def fork(self, by: RawWriter) -> None:
        """Fork an author's log here; for some forks only the proof is known."""
        twin = by.twin()
        if self.chance(30):
            first = by.twin().data(put(self.nodes[0], "lost", 1))
            second = by.twin().data(put(self.nodes[0], "lost", 2))
            self.history.proofs.append((first.signed_header, second.signed_header))
            if self.chance(50):
                self.keep(first)
        elif self.chance(30) and by.leaf:
            self.keep(by.grant(raw_writer(self.history.mesh, "one")))
            self.keep(twin.grant(raw_writer(self.history.mesh, "two")))
            self.writers.append(twin)
        else:
            self.writers.append(twin)
            for writer in (by, twin, by.twin()):
                self.ops(writer)

    def ops(self, by: RawWriter) -> None:
        refs: list[bytes] = []
        operations = [self.op(by, refs, at) for at in range(self.random.randrange(1, 5))]
        self.write(by, operations, refs)

    def op(self, by: RawWriter, refs: list[bytes], index: int) -> Op:
        # Mostly the same few, so that writes conflict.
        node = self.random.choice(self.nodes[: 5 if self.chance(50) else None])
        name = self.random.choice("xy")
        age = self.random.choice((0, 0, 0, 1, 3, 1 << 16))
        roll = self.random.randrange(100)
        if roll < 25:
            return self.create_op(by, node)
        if roll < 45:
            target = TRASH if self.chance(10) else self.random.choice(self.nodes)
            return move(node, target, b"%c" % self.random.randrange(60, 90), age=age >> 16)
        if roll < 60:
            return put(node, name, roll, ns=self.random.choice((0, 0, 1, 2, 5, 6)), age=age)
        if roll < 70:
            return add(node, name, roll % 3, self.kills(ops.OP_ADD, node, refs, index), age)
        if roll < 78:
            return rem(node, name, self.kills(ops.OP_ADD, node, refs, index), age)
        if roll < 88:
            kills = self.kills(ops.OP_MULTI_VALUE, node, refs, index)
            return multi(node, name, roll, kills, age)
        if roll < 95:
            return inc(node, name, self.random.randrange(-5, 9), age)
        return append(node, name, roll, age)

    def create_op(self, by: RawWriter, parent: bytes) -> Op:
        if self.chance(30):
            op = create(parent, shared=b"k%d" % self.random.randrange(4))
        else:
            self.created_count += 1
            owner = by if self.chance(90) else self.random.choice(self.writers)
            op = create(
                parent, own=(owner.author, self.created_count), age=0 if self.chance(95) else 1
            )
        self.nodes.append(op.node)
        return op

    def kills(self, code: int, node: bytes, refs: list[bytes], index: int) -> list[WireDot]:
        """Pick operations to remove: mostly adds to this node, sometimes other or missing ones."""
        dots: set[WireDot] = set()
        candidates = [a for a in self.adds if a[2].code == code and a[2].node == node] or self.adds
        while candidates and self.chance(60) and len(dots) < 4:
            entry, at, _ = self.random.choice(candidates if self.chance(85) else self.adds)
            if entry.id not in refs:
                refs.append(entry.id)
            dots.add((refs.index(entry.id) + 1, at))
        if self.chance(8):
            dots.add((-self.random.randrange(0, 4), self.random.randrange(3)))
        if self.chance(3):
            refs.append(self.random.randbytes(32))
            dots.add((len(refs), 0))
        return [dot for dot in dots if dot[0] != 0 or dot[1] < index]


def history(seed: int, *, steps: int = 30) -> History:
    """Generate a random history; the same seed gives the same one."""
    mesh = new_mesh()
    generator = _Generator(Random(seed), History(mesh), root_writer(mesh))
    generator.begin()
    for _ in range(steps):
        generator.step()
    if generator.chance(50):
        ahead = generator.random.choice(generator.writers[1:])
        generator.stamp = pack(TODAY_MS + FUTURE_MS, 0)
        twin = ahead.twin() if generator.chance(40) else ahead
        for writer in (ahead, ahead, twin):
            generator.ops(writer)
    return generator.history
