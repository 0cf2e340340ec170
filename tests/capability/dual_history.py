"""
Random histories in two encodings: as mesh entries, and for `revocation_specification`.

The specification has one log per author, with links, revocations, pins and data. One mesh entry
maps to one or more of its entries: a key's two logs are two authors there, a grant is a link to
each, and a revocation is followed by a pin of its rows.

The specification has no scopes, seals, adoptions or required set. So here every grant covers the
whole mesh, every entry is delivered, and each log forks at one position at most. An author without
REVOKE names only logs that never fork, because the specification's pins need that permission.
`oracle` covers what this leaves out.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any, Final

from attrs import define, field

from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry
from capability.permissions import DELEGATE, REVOKE, WRITE
from tests.capability import revocation_specification as specification
from tests.capability.revocation_specification import Kind
from tests.capability.story import Log, Mesh, key

__all__ = ["DualHistory", "dual_history"]

#: Maximum chain length, below the mesh's own limit.
_DEPTH_MAX: Final = 5
#: The specification's permission bits → the mesh's.
_PERMS: Final = {1: WRITE, 2: DELEGATE, 4: REVOKE}
_ALL: Final = 7

#: An author of the specification: a key and a lane.
Writer = tuple[bytes, int]


@define
class GrantPair:
    """A grant's id in the mesh, and its two chains in the specification."""

    leaf: bytes
    chain: tuple[str, ...]
    data_chain: tuple[str, ...]
    perms: int


@define
class Person:
    """An author. A dishonest one has several writers that fork from the same position."""

    key: bytes
    is_honest: bool
    rights: list[GrantPair] = field(factory=list)
    writers: list[Log] = field(factory=list)


@define
class DualHistory:
    """One history, as entries of a mesh and as those of the specification."""

    mesh: Mesh
    entries: list[Entry] = field(factory=list)
    spec_entries: list[Any] = field(factory=list)
    #: By mesh entry: the first and last of the specification entries that it maps to.
    _first: dict[bytes, Any] = field(factory=dict)
    _last: dict[bytes, Any] = field(factory=dict)

    def valid_ids(self) -> set[bytes]:
        """Return the ids of the entries that the specification considers valid."""
        valid = specification.valid_ids(self.spec_entries, (self.mesh.root.author, LANE_AUTHORITY))
        return {entry.id for entry in self.entries if self._first[entry.id].id in valid}

    def record(self, entry: Entry, chain: tuple[str, ...], *what: tuple[Kind, object]) -> list[str]:
        """Record *entry* as the specification entries (kind, body), and return their ids."""
        header = entry.header
        before = self._last.get(header.prev)
        created = []
        for at, (kind, body) in enumerate(what):
            seq, prev = (before.seq + 1, before.id) if before is not None else (1, None)
            writer = (header.author, header.lane)
            # In both encodings, pins of equal rank are ordered by id.
            id_ = f"{entry.id.hex()} {at}"
            before = specification.Entry(id_, writer, seq, prev, header.hlc + at, chain, kind, body)
            self._first.setdefault(entry.id, before)
            created.append(before)
        self._last[entry.id] = before
        self.spec_entries += created
        self.entries.append(entry)
        return [each.id for each in created]

    def rows(self, tips: Iterable[Entry]) -> dict[Writer, tuple[int, str]]:
        """Return log heads in the format of the specification's revocations and pins."""
        last = {(t.header.author, t.header.lane): self._last[t.id] for t in tips}
        return {writer: (each.seq, each.id) for writer, each in last.items()}


@define
class _Generator:
    random: Random
    is_calm: bool
    story: DualHistory
    people: dict[bytes, Person]
    #: Grants, with the ids of their links in the specification.
    granted: list[tuple[Entry, list[str]]] = field(factory=list)

    def chance(self, percent: int) -> bool:
        return self.random.randrange(100) < percent

    def step(self) -> None:
        known = [each for each in self.people.values() if each.rights]
        person = self.random.choice(known)
        if self.chance(20):
            person = known[0]
        if not person.is_honest and len(person.writers) < 3 and self.chance(15):
            self.twin(person)
        writer = self.random.choice(person.writers)
        right = self.random.choice(person.rights)
        roll = self.random.randrange(100)
        if roll < 30 and len(right.chain) < _DEPTH_MAX:
            self.grant(writer, right)
        elif roll < 44 and self.granted:
            self.cut(writer, right)
        elif roll < 54 and right.perms & 4:
            tips = self.tips(right)
            self.story.record(writer.pin(*tips, leaf=right.leaf), right.chain, self.pinned(tips))
        elif person is not known[0]:
            entry = writer.data(str(roll), leaf=right.leaf)
            self.story.record(entry, right.data_chain, (Kind.DATA, roll))

    def twin(self, person: Person) -> None:
        """Give a dishonest author two more writers that continue from its current position."""
        if len(person.writers) == 1:
            # All are created at once, so that the logs fork at a single position.
            person.writers = [person.writers[0], person.writers[0].twin(), person.writers[0].twin()]

    def grant(self, writer: Log, right: GrantPair) -> None:
        """Delegate part of a grant's permissions to a new or existing author."""
        if self.chance(40):
            to = self.random.choice(list(self.people.values()))
        else:
            name = key(f"person {len(self.people)}")
            is_honest = self.chance(90 if self.is_calm else 50)
            to = self.people[name] = Person(name, is_honest, [], [Log(self.story.mesh, name)])
        perms = self.random.choice([1, 3, 7, 5, right.perms]) & right.perms
        ours = sum(bit for theirs, bit in _PERMS.items() if perms & theirs)
        entry = writer.grant(to.key, perms=ours, entry={"leaf": right.leaf})
        links = [(Kind.LINK, ((to.key, lane), perms)) for lane in (LANE_AUTHORITY, LANE_DATA)]
        created = self.story.record(entry, right.chain, *links)
        chains = ((*right.chain, link) for link in created)
        to.rights.append(GrantPair(entry.id, *chains, perms))
        self.granted.append((entry, created))

    def cut(self, writer: Log, right: GrantPair) -> None:
        """Revoke a random grant, preferring the author's own."""
        own = [each for each in self.granted if each[0].header.author == writer.author]
        target, links = self.random.choice(own if own and self.chance(60) else self.granted)
        tips = self.tips(right)
        entry = writer.cut(target, *tips, leaf=right.leaf)
        revocations = [(Kind.REVOCATION, (link, self.story.rows(tips))) for link in links]
        self.story.record(entry, right.chain, *revocations, self.pinned(tips))

    def pinned(self, tips: Iterable[Entry]) -> tuple[Kind, object]:
        return Kind.PIN, self.story.rows(tips)

    def tips(self, right: GrantPair) -> list[Entry]:
        """Choose log heads to name in a pin or revocation, from one writer of each author."""
        found = []
        for person in self.people.values():
            if not person.is_honest and not right.perms & 4:
                continue
            writer = self.random.choice(person.writers)
            ends = [
                tip for tip in writer.tips.values() if tip not in {None, self.story.mesh.genesis}
            ]
            found += [tip for tip in ends if self.chance(95 if self.is_calm else 70)]
        return found


def dual_history(seed: int, *, steps: int, is_calm: bool) -> DualHistory:
    """Generate the history for *seed*. With *is_calm*, most authors and entries are valid."""
    random = Random(seed)
    mesh = Mesh(f"mesh {seed}")
    story = DualHistory(mesh)
    root = Person(mesh.root.author, True, [GrantPair(b"", (), (), _ALL)], [mesh.root])
    teller = _Generator(random, is_calm, story, {root.key: root})
    for _ in range(steps):
        teller.step()
    return story
