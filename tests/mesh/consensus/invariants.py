"""The four safety properties of the Raft paper's figure 3, checked after every event."""

from __future__ import annotations

from mesh.consensus import Effect, Entry, PersistLog, Raft, Saved, Snapshot


class Invariants:
    """Records what all voters have done, and asserts Raft's safety properties."""

    def __init__(self) -> None:
        self.leaders: dict[int, bytes] = {}
        self.decisions: dict[int, Entry] = {}
        #: The earliest term in which each entry was seen to commit.
        self._terms: dict[int, int] = {}
        self.states: dict[int, bytes] = {}
        #: For each persisted (index, term): the entry, and the term of its predecessor.
        self._logs: dict[tuple[int, int], tuple[Entry, int]] = {}

    def check_step(self, key: bytes, raft: Raft) -> None:
        """Check election safety, and leader completeness for a new leader."""
        if not raft.is_leader:
            return
        if raft.term not in self.leaders:
            self.leaders[raft.term] = key
            # A suspended voter may win an obsolete term, and need not have later entries.
            for entry in self.decisions.values():
                if self._terms[entry.index] <= raft.term:
                    self._complete(raft, entry)
        assert self.leaders[raft.term] == key, f"two leaders of term {raft.term}"

    def _complete(self, raft: Raft, entry: Entry) -> None:
        log = raft._log
        is_there = entry.index <= log.snapshot.index or log.term_at(entry.index) == entry.term
        assert is_there, f"the leader of term {raft.term} lacks {entry}"

    def check_persisted(self, saved: Saved, effect: Effect) -> None:
        """Check log matching: equal index and term imply equal entries and predecessors."""
        if not isinstance(effect, PersistLog):
            return
        terms = {entry.index: entry.term for entry in saved.entries}
        terms[saved.snapshot.index] = saved.snapshot.term
        for entry in effect.entries:
            if entry.term == 0 or entry.index <= saved.snapshot.index:
                continue
            seen = entry, terms[entry.index - 1]
            known = self._logs.setdefault((entry.index, entry.term), seen)
            assert known == seen, f"two logs differ at or before {entry}"

    def check_committed(self, entry: Entry, term: int, state: bytes, leading: list[Raft]) -> None:
        """Check state machine safety, and that the leaders of later terms have the entry."""
        known = self.decisions.setdefault(entry.index, entry)
        self._terms[entry.index] = min(term, self._terms.get(entry.index, term))
        assert known == entry, f"{known} and {entry} are both committed"
        assert self.states.setdefault(entry.index, state) == state
        for raft in leading:
            if raft.term > term:
                self._complete(raft, entry)

    def check_restored(self, snapshot: Snapshot) -> None:
        assert self.states[snapshot.index] == snapshot.state
        assert self.decisions[snapshot.index].term == snapshot.term
