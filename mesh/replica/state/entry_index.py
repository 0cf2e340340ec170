"""
The entry table: metadata of stored entries, available without reading the log.

A local number *n* is an entry's position in this replica's log, from 1 in arrival order. Dots,
indexes and the fold refer to entries by it, because an int takes a tenth of the memory of a hash.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Container, Iterator, MutableSequence, Sequence
from itertools import groupby
from struct import iter_unpack
from typing import Any, Final

from capability.entry import KIND_DATA, KIND_GRANT, LANE_DATA, Entry, Header
from capability.ids import ID_BYTES, ZERO_ID, NodeKey
from capability.verdict import Reason, Verdict
from crdt.cells import DOT_INDEX_BITS, DOT_INDEX_MASK, Dot
from crdt.classes import define, field
from mesh.core.bounded import drop_oldest
from mesh.replica.state.index_page import TablePage, TableRow
from mesh.replica.state.paged_index import PagedEntries, PageDirectory, numbers_of

#: Pages whose ids are cached as a dict, at 0.6 MB each. Lookups tend to follow the log's order.
_OPEN_PAGES_MAX: Final = 2
#: The `array` type code of an id's first four bytes.
_PREFIX: Final = "I"


class Numbers(dict[bytes, int]):
    """Local entry numbers by id. The dict holds the recent ones; the rest are found in pages."""

    __slots__ = ("_open", "_past", "_prefixes")

    def __init__(self, past: PagedEntries) -> None:
        super().__init__()
        self._past = past
        #: The sorted id prefixes of each page that was searched: 4 bytes per entry.
        self._prefixes: dict[int, array[int]] = {}
        self._open: dict[int, dict[bytes, int]] = {}

    def __missing__(self, entry_id: bytes) -> int:
        found: int | None = self.get(entry_id)
        if found is None:
            raise KeyError(entry_id)
        return found

    def __contains__(self, entry_id: object) -> bool:
        return isinstance(entry_id, bytes) and self.get(entry_id) is not None

    def get(self, entry_id: bytes, default: Any = None) -> Any:
        """Return a stored entry's number. Cost: O(1) if it is recent, else 0.5 µs per page."""
        found = super().get(entry_id)
        if found is None and self._past.count and len(entry_id) == ID_BYTES:
            found = self._search(entry_id)
        return default if found is None else found

    def forget_page(self, page: int) -> None:
        """Drop the cached id lookups for one page of the entry index, because it has grown."""
        self._prefixes.pop(page, None)
        self._open.pop(page, None)

    def _search(self, entry_id: bytes) -> int | None:
        for numbers in self._open.values():
            if entry_id in numbers:
                return numbers[entry_id]
        prefix = memoryview(entry_id).cast(_PREFIX)[0]
        # Most lookups are for recent entries.
        for page in reversed(self._past.pages):
            prefixes = self._prefixes.get(page) or self._index(page)
            at = bisect_left(prefixes, prefix)
            is_candidate = at < len(prefixes) and prefixes[at] == prefix
            if is_candidate and (found := self._numbers_in(page).get(entry_id)) is not None:
                return found
        return None

    def _index(self, page: int) -> array[int]:
        words = memoryview(self._past.page(page).ids).cast(_PREFIX)
        found = self._prefixes[page] = array(_PREFIX, sorted(words[:: ID_BYTES // words.itemsize]))
        return found

    def _numbers_in(self, page: int) -> dict[bytes, int]:
        if page not in self._open:
            ids = (one for (one,) in iter_unpack(f"{ID_BYTES}s", self._past.page(page).ids))
            self._open[page] = dict(zip(ids, numbers_of(page), strict=False))
            drop_oldest(self._open, _OPEN_PAGES_MAX)
        return self._open[page]


class Column[Item]:
    """Values by local number. *pick* reads older ones from their page in *past*."""

    __slots__ = ("_past", "_pick", "fresh")

    def __init__(
        self,
        past: PagedEntries,
        pick: Callable[[TablePage, int], Item],
        fresh: MutableSequence[Item],
    ) -> None:
        self._past = past
        self._pick = pick
        #: Row 0, followed by the rows after the paged part.
        self.fresh = fresh

    def __len__(self) -> int:
        return self._past.count + len(self.fresh)

    def __getitem__(self, n: int) -> Item:
        at = n - self._past.count
        if at > 0:
            return self.fresh[at]
        return self._pick(*self._past.row(n)) if n else self.fresh[0]

    def of(self, rows: range) -> Sequence[Item]:
        """Return the values of consecutive entries."""
        start = rows.start - self._past.count
        older = [self[n] for n in rows[: max(0, 1 - start)]]
        return [*older, *self.fresh[max(1, start) : max(1, start + len(rows))]]

    def __iter__(self) -> Iterator[Item]:
        return map(self.__getitem__, range(len(self)))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Column) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]  # it grows


@define
class EntryTable:
    """The metadata and validity of every stored entry, in columns by number; row 0 is unused."""

    past: PagedEntries = field(init=False, eq=False)
    ids: Column[bytes] = field(init=False)
    authors: Column[NodeKey] = field(init=False)
    leaves: Column[bytes] = field(init=False)
    seqs: Column[int] = field(init=False)
    hlcs: Column[int] = field(init=False)
    lanes: bytearray = field(factory=lambda: bytearray(1))
    verdicts: bytearray = field(factory=lambda: bytearray(1))
    #: Whether the frontier covers the entry. Only then may anything depend on it.
    required: bytearray = field(factory=lambda: bytearray(1))
    parked: set[int] = field(factory=set)
    #: Entries that are valid under an authority other than their author's.
    adopted: set[int] = field(factory=set)
    number: Numbers = field(init=False)
    #: Interned author keys and grant ids.
    _names: dict[bytes, bytes] = field(factory=dict)
    _by_leaf: dict[bytes, array[int]] = field(factory=dict)
    #: How many entries after the paged part `_by_leaf` covers.
    _cited: int = 0

    def __attrs_post_init__(self) -> None:
        self.begin_after(PagedEntries(lanes=self.lanes))

    def begin_after(self, past: PagedEntries) -> None:
        """
        Continue an empty table after the rows on disk, *past*.

        The caller must fill the columns `lanes`, `verdicts` and `required` for those rows.
        """
        self.past, self.number, self._cited = past, Numbers(past), past.count
        self.ids = Column(past, TablePage.id, [b""])
        self.authors = Column(past, TablePage.author, [NodeKey(b"")])
        self.leaves = Column(past, TablePage.leaf, [b""])
        self.seqs = Column(past, TablePage.seq, array("Q", [0]))
        self.hlcs = Column(past, TablePage.hlc, array("Q", [0]))

    @property
    def last(self) -> int:
        """The greatest entry number, or 0 if the table is empty."""
        return len(self.lanes) - 1

    def append(self, entry_id: bytes, header: Header) -> int:
        """Add a row for an entry and return its number. An unsigned entry's id is empty."""
        n = len(self.lanes)
        shared = self._names.setdefault
        self.ids.fresh.append(entry_id)
        self.authors.fresh.append(NodeKey(shared(header.author, header.author)))
        self.leaves.fresh.append(shared(header.leaf, header.leaf))
        self.lanes.append(header.lane)
        self.verdicts.append(Verdict.UNDECIDED)
        self.required.append(1)
        self.seqs.fresh.append(header.seq)
        self.hlcs.fresh.append(header.hlc)
        if entry_id:
            self.number[entry_id] = n
        return n

    def citing(self, leaf: bytes) -> list[int]:
        """
        Return the numbers of the entries written under the grant *leaf*, ascending.

        Cost: O(result + entries added since the last call).
        """
        n = self._cited + 1
        # A grant is usually cited by many consecutive entries.
        for cited, run in groupby(self.leaves.fresh[n - self.past.count :]):
            numbers = range(n, n + len(list(run)))
            self._by_leaf.setdefault(cited, array("Q")).extend(numbers)
            n = numbers.stop
        self._cited = self.last
        return [*self.past.citing(leaf), *self._by_leaf.get(leaf, ())]

    def count_since(self, hlc: int) -> int:
        """Count the entries dated *hlc* or later. Cost: O(index pages that span that time)."""
        count = 0
        full = self.past.contents.full
        mixed = [range(numbers_of(len(full)).start, self.last + 1)]
        for page, summary in enumerate(full):
            if summary.earliest >= hlc:
                count += len(numbers_of(page))
            elif summary.latest >= hlc:
                mixed.append(numbers_of(page))
        return count + sum(self.hlcs[n] >= hlc for numbers in mixed for n in numbers)

    def paged(self, contents: PageDirectory) -> tuple[tuple[tuple[int, bytes], ...], bytes]:
        """
        Encode this entry index as fixed-size pages for disk, skipping full ones already saved.

        The pages are registered in the directory *contents*. Return the newly filled pages with
        their numbers, and the last, partly filled page.
        """
        filled: list[tuple[int, bytes]] = []
        while (whole := numbers_of(number := len(contents.full))).start <= self.last:
            rows = range(whole.start, min(whole.stop, self.last + 1))
            authors = self.authors.of(rows)
            leaves = self.leaves.of(rows)
            numbers = (self.lanes[rows.start : rows.stop], self.seqs.of(rows), self.hlcs.of(rows))
            page = TablePage.of(self.ids.of(rows), [*zip(authors, *numbers, leaves, strict=True)])
            if rows != whole:
                return tuple(filled), contents.add(page)
            filled.append((number, contents.add(page)))
        return tuple(filled), b""

    def page_out(self, keep: Container[int]) -> dict[NodeKey, int]:
        """
        Free the memory of the entry metadata that a committed snapshot has saved to disk.

        Args:
            keep: Numbers of entries that are often looked up by id, and so stay in memory.

        Returns:
            For each author of the freed rows, the last seq of its data lane among them.
        """
        past = self.past
        pages = len(self.past.contents.full)
        count = numbers_of(pages).start - 1
        if count <= past.count or not past.is_stored(pages - 1):
            return {}
        rows = count - past.count
        last_seqs = {}
        for row, n in enumerate(range(past.count + 1, count + 1), 1):
            if self.lanes[n] == LANE_DATA:
                last_seqs[self.authors.fresh[row]] = self.seqs.fresh[row]
            if n not in keep:
                self.number.pop(self.ids.fresh[row], None)
        for column in (self.ids, self.authors, self.leaves, self.seqs, self.hlcs):
            del column.fresh[1 : rows + 1]
        self.number.forget_page(len(past.pages) - 1)
        past.grow_to(count)
        self._by_leaf = {}
        self._cited = count
        return last_seqs

    def starting_with(self, digits: str) -> Iterator[int]:
        """Yield the numbers of entries whose hex id starts with *digits*. Reads each page."""
        prefix = bytes.fromhex(digits[: len(digits) // 2 * 2])
        past = self.past
        for number in past.pages:
            ids = past.page(number).ids
            at = -1
            while 0 <= (at := ids.find(prefix, at + 1)) < len(ids):
                row, offset = divmod(at, ID_BYTES)
                if not offset and ids[at : at + ID_BYTES].hex().startswith(digits):
                    yield numbers_of(number)[row]
        for n, entry_id in enumerate(self.ids.fresh[1:], past.count + 1):
            if entry_id.startswith(prefix) and entry_id.hex().startswith(digits):
                yield n

    def set_verdict(self, n: int, verdict: Verdict, reason: Reason) -> None:
        """Record whether entry *n* is valid, and whether it is so only by adoption."""
        self.verdicts[n] = verdict
        if reason is Reason.ADOPTED:
            self.adopted.add(n)
        else:
            self.adopted.discard(n)

    def set_id(self, n: int, entry: Entry) -> None:
        """Set the id of locally written entry *n*, which is known only once it is signed."""
        assert not self.ids[n], f"entry {n} already has an id"
        self.ids.fresh[n - self.past.count] = entry.id
        self.number[entry.id] = n

    def should_apply(self, n: int) -> bool:
        """Whether entry *n* should be applied now: it is valid and not dated in the future."""
        return self.verdicts[n] == Verdict.COUNTS and n not in self.parked

    def order(self, n: int) -> tuple[NodeKey, int, bytes]:
        """Return (author, seq, id) of entry *n*, to break timestamp ties."""
        if 0 < n <= self.past.count:
            page, row = self.past.row(n)
            return page.author(row), page.seqs[row], page.id(row)
        at = n and n - self.past.count
        return self.authors.fresh[at], self.seqs.fresh[at], self.ids.fresh[at]

    def dot_id(self, at: Dot) -> bytes:
        """Return a dot's global name: entry id ‖ two-byte index."""
        # `dot_entry` and `dot_index` inlined, because the state hash calls this once per value.
        return self.ids[at >> DOT_INDEX_BITS] + (at & DOT_INDEX_MASK).to_bytes(2, "big")

    def header_facts(self, n: int) -> TableRow:
        """Return (author, lane, seq, hlc, leaf)."""
        return self.authors[n], self.lanes[n], self.seqs[n], self.hlcs[n], self.leaves[n]

    def header(self, n: int) -> Header:
        """Return a partial header of entry *n*, enough to validate it without reading the log."""
        author, lane, seq, hlc, leaf = self.header_facts(n)
        kind = KIND_DATA if lane == LANE_DATA else KIND_GRANT
        return Header(author, lane, seq, ZERO_ID, hlc, kind, leaf, 0, ZERO_ID)
