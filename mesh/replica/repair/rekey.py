"""
Key change: turns the readable remains of a home into the records of one with a new key.

Other authors' entries are kept. So is the sent part of the old key's authority lane, because grant
chains may pass through it. The old key's data entries are set aside for
`mesh.replica.repair.reissue`, since it is not yet known which of them peers have.

Entries sent with a clock that ran ahead are parked on peers, and would eventually be applied in
addition to their reissued copies. To prevent that, the old key forks its own log by signing a
second header at the position of the first future entry. The resulting fork proof permanently
invalidates everything from there on. Earlier entries stay valid.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from attrs import evolve

from capability.data_body import Data
from capability.entry import (
    KIND_DATA,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    SignedHeader,
    decode_signed_header,
    make_entry,
)
from capability.errors import CapabilityError
from capability.form import record
from capability.ids import NodeKey
from capability.keys import Signer
from crdt.classes import frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from crdt.hlc import pack
from mesh.core.errors import StorageError
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import Record
from mesh.replica.repair.rebuild import (
    PlacedLog,
    SalvagedHome,
    earlier_set_aside,
    may_be_replicated,
    records_of,
    sent_heights,
)
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    SET_ASIDE_BYTES_MAX,
    decode_set_aside,
    encode_set_aside,
)
from mesh.replica.repair.reissue import (
    META_REISSUE,
    META_REISSUED,
    META_STRANDED,
    decode_progress,
    reissue_order,
)
from mesh.replica.repair.rekeyed_rows import META_STRANDED_ROWS, encode_row_marker, entries_of
from mesh.replica.state import former_keys
from mesh.replica.state.keychain import Keychain
from mesh.replica.write.stubs import META_STUBS

_PROOF_BYTES_MAX: Final = 2048


@frozen
class RetiredKeyData:
    """
    The contents of a home whose key is retired.

    `placed` are the entries kept as they are. `stranded` are the old key's writes that peers may
    lack or reject, in which case they are reissued.
    """

    salvaged: SalvagedHome
    placed: tuple[Entry, ...]
    stranded: tuple[Entry, ...]
    unreadable: int
    #: Marks the set-aside entries that came from LOCAL rows (`mesh.replica.repair.rekeyed_rows`).
    row_marker: bytes
    #: What the old key could read.
    keychain: Keychain

    @classmethod
    def of(
        cls,
        salvaged: SalvagedHome,
        *,
        old: Signer,
        wall_ms: int,
        is_signed: Callable[[Entry], bool],
    ) -> RetiredKeyData:
        """
        Divide the old home's contents into entries to keep and entries to set aside.

        Other members' entries are kept, as are grants that this node has sent. Its own writes are
        set aside: all of them, or only the future-dated ones if a wrong clock was the only fault.

        Args:
            salvaged: The readable contents of the old home.
            old: The key being replaced. It forks its log to cancel any future-dated entries.
            wall_ms: The current time. The clock must have been corrected.
            is_signed: Verifies the signature of an entry that an interrupted repair saved.
        """
        salvaged = salvaged.fitted()
        sent = sent_heights(salvaged)
        own = salvaged.beyond_floors(old.public)
        unsettled = {entry.id for entry in own}
        data = [entry for entry in own if entry.header.lane == LANE_DATA]
        ahead = _first_future_entry(data, wall_ms)
        first = 1 if ahead is None or _is_in_doubt(salvaged, old.public) else ahead.header.seq
        proofs = list(salvaged.proofs)
        if ahead is not None and may_be_replicated(ahead, sent):
            proofs.append((old.public, LANE_DATA, _closing_proof(ahead, old, salvaged.mesh_id)))

        def is_kept(entry: Entry) -> bool:
            if entry.id not in unsettled:
                return True
            if entry.header.lane == LANE_AUTHORITY:
                # A grant that was never sent has admitted nobody.
                return may_be_replicated(entry, sent)
            return entry.header.seq < first

        log = PlacedLog(salvaged.empty_ledger())
        log.take(entry for entry in salvaged.entries if is_kept(entry))
        placed = {entry.id for entry in log.placed}
        stranded = [entry for entry in data if entry.id not in placed]
        unreadable = salvaged.unreadable
        # Left by an unfinished earlier repair or key change.
        for key in (META_SET_ASIDE, META_STRANDED):
            known = placed | {entry.id for entry in stranded}
            before, seen = earlier_set_aside(salvaged, known, is_signed, key=key)
            unreadable += seen - salvaged.unreadable
            reissued = _reissued_ids(salvaged) if key == META_STRANDED else set()
            stranded += [e for e in before if e.header.lane == LANE_DATA and e.id not in reissued]
        last = max((entry.header.seq for entry in stranded), default=0)
        rows = tuple(entries_of(salvaged.pending, old, salvaged.mesh_id, after=last))
        stranded += rows
        keychain = _keychain_of(salvaged, old)
        row_marker = encode_row_marker(salvaged.meta, rows, stranded, keychain.data_of)
        salvaged = evolve(salvaged, proofs=tuple(proofs), pending=())
        return cls(salvaged, tuple(log.placed), tuple(stranded), unreadable, row_marker, keychain)

    def stranded_bodies(self) -> Iterator[Data]:
        return filter(None, map(self.keychain.data_of, self.stranded))

    def records(
        self, author: NodeKey, metas: Mapping[str, bytes], mode: bytes
    ) -> tuple[Record, ...]:
        """
        Return the records of the new home.

        Args:
            author: The new key.
            metas: The metadata of a new member's home.
            mode: Which peers to wait for before reissuing.

        Raises:
            StorageError: More than `SET_ASIDE_BYTES_MAX` would have to be set aside.
        """
        set_aside = encode_set_aside(self.stranded)
        if len(set_aside) > SET_ASIDE_BYTES_MAX:
            raise StorageError(
                f"cannot replace this node's signing key: {len(self.stranded)} log entries of the "
                f"old key ({len(set_aside)} bytes) would have to be saved for signing with the "
                f"new one, and the limit is {SET_ASIDE_BYTES_MAX} bytes",
                hint="keep a copy of the home, and join again with a new --home",
            )
        names = {**metas, META_STUBS: self.salvaged.meta.get(META_STUBS, b"")}
        if self.stranded:
            keys = self.keychain.all_keys()
            names |= {
                META_STRANDED: set_aside,
                META_REISSUE: mode,
                META_STRANDED_ROWS: self.row_marker,
                former_keys.META: former_keys.encode(keys, author, self.salvaged.mesh_id),
            }
        return records_of(self.salvaged, self.placed, author, names)


def _keychain_of(salvaged: SalvagedHome, old: Signer) -> Keychain:
    log = PlacedLog(salvaged.empty_ledger())
    log.take(it for it in salvaged.entries if it.header.lane == LANE_AUTHORITY)
    earlier = former_keys.decode(salvaged.meta.get(former_keys.META), old, salvaged.mesh_id)
    return Keychain.of(log.ledger, old, earlier)


def _reissued_ids(salvaged: SalvagedHome) -> set[bytes]:
    """Return the ids of the entries that an unfinished reissue has copied or skipped."""
    try:
        entries = reissue_order(
            decode_set_aside(salvaged.meta.get(META_STRANDED, encode_set_aside(())))
        )
        done, _, _ = decode_progress(salvaged.meta.get(META_REISSUED))
    except CapabilityError, CodecError:
        return set()
    return {entry.id for entry in entries[:done]}


def _first_future_entry(own: Iterable[Entry], wall_ms: int) -> Entry | None:
    """Return the first entry dated later than *wall_ms* plus the allowed clock skew, if any."""
    ahead = [e for e in own if e.header.hlc > pack(wall_ms + SKEW_MS_MAX, 0)]
    return min(ahead, key=lambda entry: entry.header.seq, default=None)


def _is_in_doubt(salvaged: SalvagedHome, old: NodeKey) -> bool:
    """Whether peers may have a different version of the log signed by this node's outgoing key."""
    if salvaged.meta.get(META_BLOCKED) or salvaged.meta.get(META_RECOVER):
        return True
    log = PlacedLog(salvaged.empty_ledger())
    log.take(salvaged.entries)
    for headers in map(_proof_headers, salvaged.proofs):
        if headers is not None:
            log.ledger.add_proof(*headers)
    lanes = (log.ledger.lane(old, lane) for lane in (LANE_AUTHORITY, LANE_DATA))
    return any(lane is not None and lane.fork_seq is not None for lane in lanes)


def _proof_headers(row: tuple[NodeKey, int, bytes]) -> tuple[SignedHeader, SignedHeader] | None:
    try:
        headers = record(decode(row[2], size_max=_PROOF_BYTES_MAX), 2, "fork proof")
        first, second = map(decode_signed_header, headers)
    except CapabilityError, CodecError:
        return None
    return first, second


def _closing_proof(ahead: Entry, old: Signer, mesh_id: bytes) -> bytes:
    """
    Return the fork proof with which the key *old* ends its lane before the entry *ahead*.

    A lane is invalid from a proven fork onwards, so peers never apply the entries that were signed
    while the clock ran ahead.
    """
    header = ahead.header
    other = make_entry(
        old,
        mesh_id=mesh_id,
        lane=LANE_DATA,
        seq=header.seq,
        prev=header.prev,
        hlc=header.hlc + 1,
        kind=KIND_DATA,
        leaf=header.leaf,
        body=b"",
    )
    headers = (ahead.signed_header, other.signed_header)
    return encode(tuple(half.value() for half in sorted(headers, key=lambda half: half.id)))
