"""
A naive, order-independent reference implementation of entry validation.

It takes a set of entries and fork proofs. It is deliberately slow and simple, and shares only the
body decoders and hash functions with the code under test. Cost: O(n²) and worse.
"""

from __future__ import annotations

from collections.abc import Iterable

from capability import bodies as b
from capability.bodies import decode_genesis
from capability.entry import (
    KIND_ADOPT,
    KIND_GENESIS,
    KIND_GRANT,
    KIND_PIN,
    KIND_ROTATE,
    Entry,
    Header,
    SignedHeader,
)
from capability.ids import DOMAIN_PROOF, DOMAIN_RECOVERY, digest
from capability.limits import CHAIN_DEPTH_MAX, VOID_SUFFIX_MAX
from capability.permissions import REVOKE
from capability.verdict import Verdict
from tests.capability.chains import (
    CUTS,
    Chain,
    Result,
    Row,
    acts_barred,
    adopt_of,
    chain_to,
    cut_of,
    follows,
    grant,
    grant_of,
    paths,
    pin_of,
    rotate_of,
    rotations,
)

Proof = tuple[SignedHeader, SignedHeader]

COUNTS, VOID, UNDECIDED = Verdict.COUNTS, Verdict.VOID, Verdict.UNDECIDED


def evaluate(mesh_id: bytes, entries: Iterable[Entry], proofs: Iterable[Proof] = ()) -> Result:
    """
    Return everything that a ledger should report for this set of entries and proofs.

    Entries by authors without a valid grant have no effect, so they may be included or not.
    """
    given = {entry.id: entry for entry in entries}
    if mesh_id not in given:
        return Result(frozenset(), frozenset(), frozenset(), frozenset(), {}, {}, {})
    held = {mesh_id: given[mesh_id]}
    while True:
        more = {
            entry.id: entry
            for entry in given.values()
            if entry.id not in held and entry.header.kind != KIND_GENESIS
            if follows(mesh_id, entry.header, held)
        }
        if not more:
            break
        held |= more
    return _Validator(mesh_id, held, list(proofs)).result()


class _Validator:
    def __init__(self, mesh_id: bytes, held: dict[bytes, Entry], proofs: list[Proof]) -> None:
        self.mesh_id, self.held = mesh_id, held
        self.genesis = decode_genesis(held[mesh_id].body)
        self.founders = frozenset(self.genesis.roots)
        self.roots = self.founders | {
            entry.header.author
            for entry in held.values()
            if self.is_recovery_key(entry.header.author)
        }
        self.dead_max = self.genesis.limit(b.LIMIT_VOID_SUFFIX, VOID_SUFFIX_MAX)
        self.memo: dict[bytes, Verdict | None] = {}
        self.grants = [entry for entry in held.values() if grant_of(entry) is not None]
        self.adopts = [entry for entry in held.values() if adopt_of(entry) is not None]
        self.rotations = rotations(held.values(), self.roots - self.founders)
        self.cuts = [entry for entry in held.values() if cut_of(entry) is not None]
        # All chained ids by lane and seq, from entries and proofs, and each one's predecessor.
        self.chained: dict[tuple[bytes, int], dict[int, set[bytes]]] = {}
        self.prev: dict[bytes, bytes] = {}
        for entry in held.values():
            self._chain(entry.header, entry.id)
        for pair in proofs:
            good = all(
                half.header.kind != KIND_GENESIS and follows(mesh_id, half.header, held)
                for half in pair
            )
            for half in pair if good else ():
                self._chain(half.header, half.id)

    def is_recovery_key(self, key: bytes) -> bool:
        """Whether *key* is the mesh's recovery key."""
        return digest(DOMAIN_RECOVERY, key) == self.genesis.recovery

    def _chain(self, header: Header, entry_id: bytes) -> None:
        lane = self.chained.setdefault((header.author, header.lane), {})
        lane.setdefault(header.seq, set()).add(entry_id)
        self.prev[entry_id] = header.prev

    def result(self) -> Result:
        verdicts = {entry_id: self.validate(entry_id) for entry_id in self.held}
        granted = {grant(e).audience for e in self.grants if verdicts[e.id] is COUNTS}
        known = self.founders | {key for key in granted if not self.is_recovery_key(key)}
        lanes = [key for key in self.chained if key[0] in known or self.is_recovery_key(key[0])]
        rows = {key: self.row(key) for key in lanes}
        rows = {key: row for key, row in rows.items() if row[0] or row[2]}
        required = {entry_id for seq, head, _ in rows.values() for entry_id in self.ancestry(head)}
        required.add(self.mesh_id)
        adopted: dict[bytes, Entry] = {}
        for entry_id in required:
            header = self.held[entry_id].header
            ends = self.adopted(header) if header.lane else ()
            _, head, _ = rows[header.author, header.lane] if header.lane else (0, b"", b"")
            line = self.ancestry(head)
            good = [a for (seq, tip), a in ends if tip in line and self.seq(tip) == seq]
            if good and verdicts[entry_id] is not COUNTS:
                verdicts[entry_id] = COUNTS
                adopted[entry_id] = min(good, key=self.order)
        counted = frozenset(entry_id for entry_id in self.held if verdicts[entry_id] is COUNTS)
        assert counted <= required, "a valid entry is required"
        return Result(
            frozenset(self.held), frozenset(required), counted, known, verdicts, adopted, rows
        )

    def fork(self, key: tuple[bytes, int]) -> int | None:
        """Return the first seq at which a log has two entries, unless it ended earlier."""
        forks = [seq for seq, ids in self.chained[key].items() if len(ids) > 1]
        if not forks:
            return None
        before = {self.prev[entry_id] for entry_id in self.chained[key][min(forks)]}
        (prev,) = before
        return min(forks) if self.dead(key, self.ancestry(prev)) < self.dead_max else None

    def dead(self, key: tuple[bytes, int], line: Iterable[bytes]) -> int:
        """Count the unauthorized (dead) entries of a data log; -1 for an authority log."""
        if key[1] == 0:
            return -1
        return sum(self.is_dead(self.held[entry_id]) for entry_id in line)

    def is_dead(self, entry: Entry) -> bool:
        chain = self.granted(entry)
        if self.adopted(entry.header):
            return False
        if isinstance(chain, Verdict):
            return True
        tips = self.cutoffs(chain, (entry.header.author, 1)) + self.retired(
            (entry.header.author, 1)
        )
        return any(tip is None or entry.header.seq > tip[0] for tip in tips)

    def seq(self, entry_id: bytes) -> int:
        return self.held[entry_id].header.seq

    def order(self, act: Entry) -> tuple[int, bytes, int, bytes]:
        chain = self.under(act.header)
        assert isinstance(chain, tuple)
        return len(chain), act.header.author, act.header.seq, act.id

    def adopted(self, header: Header) -> list[tuple[b.Tip, Entry]]:
        """Return the authorized adoptions that cover this entry, each with its range's end."""
        found = []
        for act in self.adopts:
            body = adopt_of(act)
            assert body is not None
            for row in body.ranges:
                if row.author == header.author and row.first_seq <= header.seq <= row.last_seq:
                    is_heard = self.outranks(act, row.author)
                    found += [((row.last_seq, row.tip), act)] if is_heard else []
        return found

    def outranks(self, act: Entry, author: bytes) -> bool:
        """Whether the entry *act* is valid and its author outranks a valid grant to *author*."""
        chains = (
            chain for e in self.grants for chain in self._valid_chain(e, author, CHAIN_DEPTH_MAX)
        )
        return any(self.binds(act, chain) for chain in chains)

    def cutoffs(self, chain: Chain, key: tuple[bytes, int]) -> list[b.Tip | None]:
        """Return the cutoffs in the log *key* of all revocations in force on a grant chain."""
        tips = []
        for cut in self.cuts:
            body = cut_of(cut)
            assert body is not None
            at = next((n for n, link in enumerate(chain, 1) if link.id == body.target), None)
            if at is None or not self.binds(cut, chain[:at]):
                continue
            by = self.under(cut.header)
            assert isinstance(by, tuple)
            if by and grant(by[-1]).akind == b.JOIN:
                continue
            rows = {row.author: (row.auth, row.data) for row in body.rows}
            tips.append(rows[key[0]][key[1]] if key[0] in rows else None)
        return tips

    def retired(self, key: tuple[bytes, int]) -> list[b.Tip | None]:
        """Return the cutoff of a replaced root key's log; empty if it was not replaced."""
        rotation = self.rotation() if key[0] in self.founders else None
        if rotation is None:
            return []
        body = rotate_of(rotation)
        assert body is not None
        rows = {row.author: (row.auth, row.data) for row in body.rows}
        return [rows[key[0]][key[1]] if key[0] in rows else None]

    def rotation(self) -> Entry | None:
        """Return the first valid key rotation by the recovery key."""
        return next((each for each in self.rotations if self.validate(each.id) is COUNTS), None)

    def is_before(self, tip: b.Tip | None, header: Header, rank: int) -> bool:
        """Whether an entry precedes a revocation's cutoff, judging by the required entries."""
        if tip is None or header.seq > tip[0]:
            return False
        key = (header.author, header.lane)
        fork = self.fork(key)
        if fork is None or tip[0] < fork:
            if fork is None and tip[0] > self.last_within(key):
                return True
            there = self.held.get(tip[1])
            at = there and (there.header.author, there.header.lane, there.header.seq)
            return at == (*key, tip[0])
        if header.seq < fork:
            return True
        return any(tip[1] in self.ancestry(heard) for _, heard in self.selecting_pins(key, rank))

    def last_within(self, key: tuple[bytes, int]) -> float:
        """Return the last seq of a log that has ended, or infinity if it is open."""
        seq, head, _ = self.row(key)
        is_over = seq and self.dead(key, self.ancestry(head)) >= self.dead_max
        return seq if is_over else float("inf")

    def is_within(self, entry: Entry) -> bool:
        """Whether an entry precedes the end of its author's log."""
        key = (entry.header.author, entry.header.lane)
        return self.dead(key, self.ancestry(entry.header.prev)) < self.dead_max

    def under(self, header: Header) -> Chain | Verdict:
        if not header.leaf:
            return () if header.author in self.roots and self.genesis.m == 1 else VOID
        leaf = self.held.get(header.leaf)
        grant = grant_of(leaf) if leaf is not None else None
        if grant is not None and grant.audience != header.author:
            return VOID
        return chain_to(self.mesh_id, self.held, self.roots, header.leaf)

    def validate(self, entry_id: bytes) -> Verdict:
        if entry_id not in self.memo:
            self.memo[entry_id] = None
            self.memo[entry_id] = self._validate(self.held[entry_id])
        verdict = self.memo[entry_id]
        assert verdict is not None, "ill-founded"
        return verdict

    def granted(self, entry: Entry) -> Chain | Verdict:
        """Return an entry's grant chain if it is valid and unexpired, or else a verdict."""
        header = entry.header
        chain = self.under(header)
        if not isinstance(chain, Verdict) and chain:
            leaf = grant(chain[-1])
            in_time = leaf.nbf_ms <= header.hlc >> 16 < leaf.exp_ms
            if self.validate(chain[-1].id) is not COUNTS or not in_time:
                return VOID
        return chain

    def _validate(self, entry: Entry) -> Verdict:
        header = entry.header
        if entry.id == self.mesh_id:
            return COUNTS
        if (own := self._of_bytes(entry)) is not None:
            return own
        chain = self.granted(entry)
        if isinstance(chain, Verdict):
            return chain
        if header.lane == 0 and acts_barred(grant(link) for link in chain):
            return VOID
        key = (header.author, header.lane)
        if not all(self.is_before(tip, header, len(chain)) for tip in self.cutoffs(chain, key)):
            return VOID
        if any(tip is None or header.seq > tip[0] for tip in self.retired(key)):
            return VOID
        fork = self.fork(key)
        if fork is None or header.seq < fork:
            return COUNTS if self.is_within(entry) else VOID
        heard = self.selecting_pins(key, len(chain))
        if self.retired(key):
            return COUNTS if any(entry.id in self.ancestry(tip) for _, tip in heard) else VOID
        tips = [tip for pin, tip in heard if self.binds(pin, chain)]
        return COUNTS if any(entry.id in self.ancestry(tip) for tip in tips) else VOID

    def _of_bytes(self, entry: Entry) -> Verdict | None:
        """Return the verdict that follows from an entry's and its chain's bytes alone."""
        if entry.header.kind == KIND_GRANT and grant_of(entry) is not None:
            own = chain_to(self.mesh_id, self.held, self.roots, entry.id)
            return own if isinstance(own, Verdict) else None
        if entry.header.kind in CUTS:
            return VOID if cut_of(entry) is None else None
        if entry.header.kind == KIND_ADOPT:
            return VOID if adopt_of(entry) is None else None
        if entry.header.kind == KIND_ROTATE:
            return VOID if rotate_of(entry) is None else None
        malformed = entry.header.kind in (KIND_GRANT, KIND_PIN) and pin_of(entry) is None
        return VOID if malformed else None

    def ancestry(self, entry_id: bytes) -> list[bytes]:
        """Return an entry's id and those of all its predecessors in its log."""
        found = []
        while entry_id in self.held and entry_id != self.mesh_id:
            found.append(entry_id)
            entry_id = self.held[entry_id].header.prev
        return found

    def binds(self, pin: Entry, chain: Chain) -> bool:
        by = self.under(pin.header)
        if isinstance(by, Verdict) or len(by) >= len(chain) or self.validate(pin.id) is not COUNTS:
            return False
        if chain[: len(by)] == by:
            return True
        roofs = {scope.id for scope in grant(by[-1]).scopes}
        found = paths(self.mesh_id, chain)
        assert found is not None
        return bool(grant(by[-1]).perms & REVOKE) and all(roofs & set(path) for path in found)

    def selecting_pins(self, key: tuple[bytes, int], rank: int) -> list[tuple[Entry, bytes]]:
        """
        Return the pins that select a forked log's branch, each with the head it confirms.

        Only grants up to *rank* are considered; those of a higher rank cannot undo the result.
        """
        author, lane = key
        fork = self.fork(key)
        assert fork is not None
        if retired := self.retired(key):
            return self.left_to(key, fork, retired[0])
        chains = [
            chain for entry in self.grants for chain in self._valid_chain(entry, author, rank)
        ]
        found = []
        for pin in self.held.values():
            for row in getattr(pin_of(pin) or cut_of(pin), "rows", ()):
                tip = row.data if lane else row.auth
                if row.author != author or tip is None or tip[0] < fork:
                    continue
                target = self.held.get(tip[1])
                if target is None:
                    continue
                where = (target.header.author, target.header.lane, target.header.seq)
                levels = [len(chain) for chain in chains if self.binds(pin, chain)]
                if where == (author, lane, tip[0]) and levels and self.is_within(target):
                    under = self.under(pin.header)
                    assert isinstance(under, tuple)
                    found.append((min(levels), len(under), pin.id, tip[1], pin))
        line: list[bytes] = []
        heard = []
        for *_, tip_id, pin in sorted(found, key=lambda item: item[:3]):
            if not line or line[0] in self.ancestry(tip_id):
                line = self.ancestry(tip_id)
            if tip_id in line:
                heard.append((pin, tip_id))
        return heard

    def left_to(
        self, key: tuple[bytes, int], fork: int, tip: b.Tip | None
    ) -> list[tuple[Entry, bytes]]:
        """Like `selecting_pins`, for a replaced root key's log whose head a rotation names."""
        there = self.held.get(tip[1]) if tip is not None and tip[0] >= fork else None
        where = there and (there.header.author, there.header.lane, there.header.seq)
        rotation = self.rotation()
        if there is None or tip is None or rotation is None or where != (*key, tip[0]):
            return []
        return [(rotation, there.id)] * self.is_within(there)

    def _valid_chain(self, entry: Entry, author: bytes, rank: int) -> list[Chain]:
        """Return the chain of a valid grant to *author*, if it is at most *rank* long."""
        if grant(entry).audience != author:
            return []
        chain = chain_to(self.mesh_id, self.held, self.roots, entry.id)
        if isinstance(chain, Verdict) or len(chain) > rank or self.validate(entry.id) is not COUNTS:
            return []
        return [chain]

    def row(self, key: tuple[bytes, int]) -> Row:
        fork = self.fork(key)
        if fork is None:
            within = [
                entry
                for entry in self.held.values()
                if (entry.header.author, entry.header.lane) == key and self.is_within(entry)
            ]
            last = max(within, key=lambda entry: entry.header.seq, default=None)
            return (0, self.mesh_id, b"") if last is None else (last.header.seq, last.id, b"")
        proof = digest(DOMAIN_PROOF, b"".join(sorted(self.chained[key][fork])[:2]))
        heard = self.selecting_pins(key, CHAIN_DEPTH_MAX)
        if heard:
            last = max((self.held[tip] for _, tip in heard), key=lambda entry: entry.header.seq)
            return last.header.seq, last.id, proof
        before = self.chained[key][fork - 1] if fork > 1 else {self.mesh_id}
        return fork - 1, next(iter(before)), proof
