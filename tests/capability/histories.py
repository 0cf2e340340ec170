"""Random mesh histories: mostly honest authors, and some that fork, over-grant or backdate."""

from __future__ import annotations

from itertools import combinations
from random import Random

from attrs import define, evolve

from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_COMPLEXITY,
    CAVEAT_DEPTH,
    CAVEAT_FIELDS,
    CAVEAT_GLOBS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    CAVEAT_OPS,
    CAVEAT_PHASES,
    CAVEAT_SEQ,
    CAVEAT_SESSION,
    JOIN,
    LIMIT_VOID_SUFFIX,
    MEMBER,
    SESSION,
    Grant,
    decode_grant,
)
from capability.entry import KIND_GENESIS, KIND_GRANT, KIND_REVOKE, KIND_SEAL, Entry, SignedHeader
from capability.form import Value
from capability.ids import root_worknode
from capability.limits import CHAIN_DEPTH_MAX, NEVER_MS
from capability.permissions import ALL, DELEGATE, REVOKE, WRITE
from tests.capability.story import START_MS, Log, Mesh, key

__all__ = ["History", "history"]

Proof = tuple[SignedHeader, SignedHeader]


@define
class History:
    """The entries of one random history, and fork proofs whose entries may be withheld."""

    mesh: Mesh
    entries: list[Entry]
    proofs: list[Proof]


@define
class _Generator:
    random: Random
    mesh: Mesh
    writers: dict[bytes, list[Log]]
    leaves: dict[bytes, list[bytes]]
    grants: dict[bytes, Grant]
    is_calm: bool = False
    names: int = 0
    #: The recovery key, if this mesh has one.
    paper: bytes = b""

    def chance(self, percent: int) -> bool:
        return self.random.randrange(100) < percent

    def odd(self, percent: int) -> bool:
        """Return True at random, for an action that honest software almost never takes."""
        return self.chance(percent) and (not self.is_calm or self.chance(10))

    def usual(self, percent: int) -> bool:
        """Return True at random, for an action that honest software almost always takes."""
        return self.chance(percent) or (self.is_calm and self.chance(90))

    def step(self) -> None:
        authors = sorted(self.leaves)
        if self.chance(15):
            authors = [author for author in authors if b"" in self.leaves[author]]
        author = self.random.choice(authors)
        writers = self.writers.setdefault(author, [Log(self.mesh, author)])
        if self.odd(1 if b"" in self.leaves[author] else 6):
            writers.append(self.random.choice(writers).twin())
        writer = self.random.choice(writers) if self.chance(40) else writers[0]
        leaf = self.random.choice(self.leaves[author])
        if self.odd(3):
            leaf = self.random.choice([bytes(32), b"", self.random.choice(self.mesh.entries).id])
        writer.leaf = leaf
        if self.paper and (self.chance(25) if author == self.paper else self.odd(2)):
            writer.rotate(*self.tips(), *self.ends())
        else:
            self.write(writer)

    def write(self, writer: Log) -> None:
        roll = self.random.randrange(100)
        if roll < 32:
            writer.data(str(roll))
        elif roll < 62:
            self.grant(writer)
        elif roll < 80:
            writer.pin(*self.tips())
        elif roll < 88 and self.grants:
            self.cut(writer)
        elif roll < 91:
            self.adopt(writer)
        elif self.usual(0):
            writer.data(str(roll))
        else:
            self.invalid_step(writer, roll)

    def tips(self) -> list[Entry]:
        """Choose entries to confirm as log heads (pin), preferring authors that have forked."""
        forked = {author for author, writers in self.writers.items() if len(writers) > 1}
        known = self.mesh.entries
        if self.chance(70):
            known = [entry for entry in known if entry.header.author in forked] or known
        # Prefer late entries, because a pin before the fork has no effect.
        late = known[len(known) // 2 :] if self.chance(50) else known
        return self.random.sample(late, k=min(4, len(late)))

    def ends(self) -> list[Entry]:
        """Return the last entry of every author's logs."""
        return [tip for writers in self.writers.values() for tip in writers[0].tips.values() if tip]

    def cut(self, writer: Log) -> None:
        """Revoke or seal a random grant, at the current log heads or at earlier entries."""
        by_id = {entry.id: entry for entry in self.mesh.entries}
        known = [by_id[grant_id] for grant_id in self.grants]
        own = [entry for entry in known if entry.header.author == writer.author]
        target = self.random.choice(own if own and self.chance(60) else known)
        ends = self.ends()
        if self.usual(0):
            tips = ends
        else:
            tips = [tip for tip in ends if self.chance(85)] if self.chance(70) else self.tips()
        kind = KIND_REVOKE if self.chance(80) else KIND_SEAL
        writer.cut(target, *tips, kind=kind)

    def adopt(self, writer: Log) -> None:
        """Adopt random ranges of data entries, some starting at the first entry."""
        data = [entry for entry in self.mesh.entries if entry.header.lane]
        tips = self.random.sample(data, k=min(3, len(data)))
        writer.adopt(*((self.random.choice([1, tip.header.seq]), tip) for tip in tips))

    def invalid_step(self, writer: Log, roll: int) -> None:
        saved = dict(writer.tips)
        match roll % 5:
            case 0:
                writer.write(KIND_GRANT, b"\x91\x00")
                return
            case 1:
                writer.write(KIND_REVOKE, b"\x90")
                return
            case 2:
                writer.data("of another mesh", prev=key("another mesh"))
            case 3:
                writer.data("too early", ms=0)
            case _:
                twin = evolve(writer, tips=dict(writer.tips))
                for branch in "abc":
                    evolve(twin, tips=dict(writer.tips)).data(branch)
        writer.tips = saved

    def grant(self, writer: Log) -> None:
        parent = self.grants.get(writer.leaf)
        if self.chance(40) and self.leaves:
            audience = self.random.choice(sorted(self.leaves))
        else:
            self.names += 1
            audience = key(f"member {self.names}")
        akind = self.random.choice([MEMBER, MEMBER, MEMBER, JOIN, SESSION])
        if akind == SESSION and self.usual(0):
            # No authority entry is valid under a session grant.
            akind = MEMBER
        if akind == SESSION and self.usual(90):
            audience = writer.author
        above = parent.perms if parent else ALL
        perms = above if self.usual(60) else self.random.randrange(ALL + 1) & above
        perms |= above & DELEGATE if self.usual(90) else 0
        depth = parent.max_depth if parent else CHAIN_DEPTH_MAX
        created = writer.grant(
            audience,
            akind=akind,
            perms=ALL if self.odd(4) else perms,
            scopes=(self.scope(parent),),
            max_depth=depth + self.odd(3) if self.usual(80) else self.random.randrange(9),
            nbf_ms=self.random.randrange(START_MS + 300) if self.odd(8) else self.nbf(parent),
            exp_ms=START_MS + self.random.randrange(300) if self.odd(12) else self.exp(parent),
            caveats=self.caveats(akind),
        )
        self.leaves.setdefault(audience, []).append(created.id)
        self.grants[created.id] = decode_grant(created.body)

    def nbf(self, parent: Grant | None) -> int:
        return parent.nbf_ms if parent else 0

    def exp(self, parent: Grant | None) -> int:
        return parent.exp_ms if parent else NEVER_MS

    def scope(self, parent: Grant | None) -> object:
        above = parent.scopes[0].id if parent else root_worknode(self.mesh.id)
        if self.odd(3):
            above = key("elsewhere")[:16]
        steps = [str(self.random.randrange(2)) for _ in range(self.random.choice([0, 0, 0, 1, 2]))]
        return self.mesh.scope(*steps, under=above)

    def caveats(self, akind: int) -> tuple[tuple[int, Value], ...]:
        found: dict[int, Value] = {}
        if akind == SESSION and self.usual(90):
            found[CAVEAT_SESSION] = bytes(16)
        if akind == JOIN and self.chance(50):
            found[CAVEAT_GRANTS] = self.random.randrange(1, 3)
        if self.odd(25):
            # Reserved, unknown and malformed caveats forbid all authority entries.
            name, value = self.random.choice(
                [
                    (CAVEAT_GLOBS, "*"),
                    (CAVEAT_PHASES, ()),
                    (CAVEAT_COMPLEXITY, 1),
                    (99, None),
                    (CAVEAT_OPS, self.random.choice([(1, 2), (1, 2), 1, (b"",)])),
                    (CAVEAT_FIELDS, self.random.choice([("a",), ("a", "b"), "a", (1,)])),
                    (CAVEAT_SEQ, self.random.choice([1, 5, -1, True])),
                    (CAVEAT_DEPTH, self.random.choice([1, 2, 3, 4, True])),
                    (CAVEAT_CHILD_PERMS, DELEGATE | WRITE | REVOKE),
                    (CAVEAT_ISSUE_BEFORE, START_MS + self.random.randrange(150)),
                ]
            )
            found[name] = value
        return tuple(sorted(found.items()))


def history(seed: int, *, steps: int, is_calm: bool = False) -> History:
    """
    Generate the history for *seed*. Some entries are withheld or replaced by fork proofs.

    With *is_calm*, almost all authors are honest and most entries are valid.
    """
    random = Random(seed)
    # In every third mesh, data logs end after a few unauthorized entries.
    limits = ((LIMIT_VOID_SUFFIX, 1 + seed % 4),) if seed % 3 == 0 else ()
    # In every fourth one there is a recovery key.
    recovery_key = key("paper") if seed % 4 == 1 else b""
    recovery = {"recovery": Mesh.kept("paper")} if recovery_key else {}
    mesh = Mesh(f"mesh {seed}", roots=("root", "second root"), limits=limits, **recovery)
    roots = {key(name): [b""] for name in ("root", "second root", *["paper"] * bool(recovery_key))}
    writers = {mesh.root.author: [mesh.root]}
    teller = _Generator(random, mesh, writers, roots, {}, is_calm, paper=recovery_key)
    for _ in range(steps):
        teller.step()
    places: dict[tuple[bytes, int, int, bytes], list[Entry]] = {}
    for entry in mesh.entries:
        header = entry.header
        if header.kind != KIND_GENESIS:
            place = (header.author, header.lane, header.seq, header.prev)
            places.setdefault(place, []).append(entry)
    proofs = [
        (first.signed_header, second.signed_header)
        for rivals in places.values()
        for first, second in combinations(rivals, 2)
        if first.id != second.id and random.randrange(2)
    ]
    proved = {half.id for pair in proofs for half in pair}
    withheld = {entry_id for entry_id in sorted(proved) if random.randrange(100) < 40}
    if random.randrange(2):
        withheld |= {e.id for e in mesh.entries[1:] if random.randrange(100) < 3}
    kept = [entry for entry in mesh.entries if entry.id not in withheld]
    return History(mesh, kept, proofs)
