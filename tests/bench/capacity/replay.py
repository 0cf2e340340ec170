"""
Replay of a recording: the same entries again, with fresh ids, signed by other members.

Nothing here knows what a task writes. Whatever must differ between two tasks is replaced wherever
its bytes occur in a body: keys, nonces, the ids of items and entries, timestamps and file hashes.
Only the log format is imported, so this module also runs with a release.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, cycle, islice, takewhile
from typing import Any, Final

from attrs import define, field, frozen

from capability.data_body import decode_data, parse_op
from capability.entry import KIND_DATA, LANE_DATA, Entry, decode_entry, make_entry
from capability.ids import (
    CLASS_OWN,
    ID_BYTES,
    NONCE_BYTES,
    WORKNODE_BYTES,
    root_worknode,
    worknode_id,
)
from capability.keys import SeedSigner
from capability.limits import HEADS_MAX
from capability.ops import OP_RESULT, Claim, Create, Result
from crdt.codec import encode
from crdt.hlc import COUNTER_BITS

# The last release runs this module too, and defines the function elsewhere.
from mesh.operations.context import id_text

#: The msgpack header of a data entry's body, an array of seven.
_BODY_START: Final = b"\x97"
#: Characters of a short id, as in the name of a branch.
_SHORT: Final = 8
#: The end of a file is replaced by this many random bytes, which gives it a new hash.
_SALT_BYTES: Final = 8


@frozen
class Recording:
    """
    The data entries of a mesh in which a worker ran, in causal order.

    Attributes:
        authors: The worker's node, and then the nodes that kept copies of its files.
        setup: Entries that a machine writes once, such as the records of its agents.
        round: The entries of *tasks* further tasks, from their creation to the last copy.
        blobs: The content of the attached files, by hash.
    """

    mesh_id: bytes
    authors: tuple[bytes, ...]
    setup: tuple[bytes, ...]
    round: tuple[bytes, ...]
    tasks: int
    blobs: dict[bytes, bytes]

    @property
    def entries_per_task(self) -> float:
        return len(self.round) / self.tasks


@frozen
class _Template:
    """
    A recorded entry, prepared for replay. *pieces* alternate between constant and replaced bytes.

    Attributes:
        creates: (id, parent, key class, pieces of the key) of each item that the entry creates.
        fresh: The nonces and hashes that occur here for the first time.
        files: (item, hash) for each operation that names an attached file.
        items: The items that the entry writes to.
        runs: (task, whether it begins) for each claim and result.
    """

    entry: Entry
    session: bytes
    refs: tuple[bytes, ...]
    nheads: int
    pieces: list[bytes]
    creates: list[tuple[bytes, bytes, int, list[bytes]]]
    fresh: list[bytes]
    files: list[tuple[bytes, bytes]]
    items: tuple[bytes, ...]
    runs: list[tuple[bytes, bool]]


def _spellings(item: bytes) -> tuple[bytes, ...]:
    text = id_text(item).encode()
    return item, text, text[:_SHORT]


def _hashes(value: Any) -> Iterator[bytes]:
    if isinstance(value, tuple):
        for part in value:
            yield from _hashes(part)
    elif isinstance(value, bytes) and len(value) == ID_BYTES:
        yield value


def _split(data: bytes, known: Collection[bytes]) -> list[bytes]:
    found = sorted((word for word in known if word in data), key=len, reverse=True)
    return re.split(b"(%s)" % b"|".join(map(re.escape, found)), data) if found else [data]


class Script:
    """A recording's entries as templates."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self._known = {*_spellings(root_worknode(recording.mesh_id)), *recording.authors}
        self._lasting = {root_worknode(recording.mesh_id)}
        self.setup = [self._template(data, is_setup=True) for data in recording.setup]
        self.round = [self._template(data, is_setup=False) for data in recording.round]

    @property
    def ramp(self) -> int:
        """The entries of the round before its first result, by which time all jobs are busy."""
        codes = ([op[0] for op in decode_data(it.entry.body).ops] for it in self.round)
        return next(number for number, found in enumerate(codes) if OP_RESULT in found)

    def _template(self, encoded: bytes, *, is_setup: bool) -> _Template:
        entry, known = decode_entry(encoded), self._known
        data, creates, fresh, runs = decode_data(entry.body), [], [], []
        for op in filter(None, (parse_op(data, index) for index in range(len(data.ops)))):
            if isinstance(op.payload, Claim | Result):
                runs.append((op.node, isinstance(op.payload, Claim)))
            if not isinstance(create := op.payload, Create):
                continue
            # Other nonces are kept, as they may be derived from a name. Their items still get new
            # ids, from the new author or the new parent.
            if is_setup:
                self._lasting.add(op.node)
            elif create.key_class == CLASS_OWN and create.parent in self._lasting:
                fresh.append(create.key[-NONCE_BYTES:])
            known.update(fresh)
            creates.append((op.node, create.parent, create.key_class, _split(create.key, known)))
            known.update(_spellings(op.node))
        hashes = [(data.nodes[op[2]], found) for op in data.ops for found in _hashes(op)]
        fresh += dict.fromkeys(found for _, found in hashes if found not in known)
        known.update(fresh, (word.hex().encode() for word in fresh), [encode(entry.header.hlc)])
        tables = b"".join(map(encode, (data.frontier, data.nodes, data.names, data.ops)))
        pieces = _split(tables, known)
        known.add(entry.id)
        files = [(item, found) for item, found in hashes if found in self.recording.blobs]
        head = (entry, data.session, data.refs, data.nheads)
        return _Template(*head, pieces, creates, fresh, files, data.nodes, runs)


@define(eq=False)
class Author:
    """A member that writes replayed entries under the grant *leaf*."""

    signer: SeedSigner
    leaf: bytes
    seq: int = 0
    prev: bytes = b""


@define
class Log:
    """
    What the authors of one mesh share: the clock, and each other's latest entries.

    Attributes:
        files: The recorded content and the salt of each replayed file, by the id of its record.
        id_bytes: The length of those ids, since a peer may name a file by a prefix.
        leaves_copy: Given a new file's author and hash, whether the node under test is to copy
            it. The recorded confirmations of that file are then left out.
    """

    mesh_id: bytes
    id_bytes: int = WORKNODE_BYTES
    files: dict[bytes, tuple[bytes, bytes]] = field(factory=dict)
    leaves_copy: Callable[[bytes, bytes], bool] = lambda _author, _digest: False
    _hlc: int = 0
    _latest: dict[Author, bytes] = field(factory=dict)

    def tick(self, wall_ms: int) -> int:
        self._hlc = max(self._hlc + 1, wall_ms << COUNTER_BITS)
        return self._hlc

    def heads(self, author: Author) -> Iterator[bytes]:
        """Yield the latest entry of each member that has written since *author*, newest first."""
        others = takewhile(lambda other: other is not author, reversed(self._latest))
        return map(self._latest.__getitem__, others)

    def append(self, author: Author, body: bytes) -> Entry:
        """Sign an entry with the timestamp of the last `tick`."""
        author.seq += 1
        entry = make_entry(
            author.signer,
            mesh_id=self.mesh_id,
            lane=LANE_DATA,
            seq=author.seq,
            prev=author.prev or self.mesh_id,
            hlc=self._hlc,
            kind=KIND_DATA,
            leaf=author.leaf,
            body=body,
        )
        self._latest.pop(author, None)
        author.prev = self._latest[author] = entry.id
        return entry

    def content(self, item: bytes) -> bytes | None:
        found = self.files.get(item[: self.id_bytes])
        return found and _salted(*found)


def _salted(content: bytes, salt: bytes) -> bytes:
    return content[: max(0, len(content) - len(salt))] + salt[: len(content)]


class Player:
    """
    One machine's endless replay: the setup, and then round after round.

    Attributes:
        running: When each task that the machine holds was claimed, in wall ms.
    """

    def __init__(self, script: Script, log: Log, authors: Sequence[Author]) -> None:
        self._log, self._blobs = log, script.recording.blobs
        self._templates = chain(script.setup, cycle(script.round))
        self._authors = dict(zip(script.recording.authors, authors, strict=True))
        self._new = {key: author.signer.public for key, author in self._authors.items()}
        self._rename(root_worknode(script.recording.mesh_id), root_worknode(log.mesh_id))
        self._salts: dict[bytes, bytes] = {}
        self._origin = authors[0]
        self.running: dict[bytes, int] = {}
        #: The recorded ids of the files that are left to the node under test.
        self._left: set[bytes] = set()
        self._recent: deque[bytes] = deque(maxlen=HEADS_MAX)

    def _rename(self, old: bytes, new: bytes) -> None:
        self._new.update(zip(_spellings(old), _spellings(new), strict=True))

    def _refresh(self, old: bytes) -> None:
        new = os.urandom(len(old))
        if old in self._blobs:
            self._salts[old] = new[:_SALT_BYTES]
            new = hashlib.sha256(_salted(self._blobs[old], self._salts[old])).digest()
        self._new[old], self._new[old.hex().encode()] = new, new.hex().encode()

    def _fill(self, pieces: list[bytes]) -> bytes:
        filled = pieces.copy()
        filled[1::2] = map(self._new.__getitem__, pieces[1::2])
        return b"".join(filled)

    def _next_template(self) -> _Template:
        while True:
            template = next(self._templates)
            is_own = self._authors[template.entry.header.author] is self._origin
            if is_own or self._left.isdisjoint(template.items):
                return template
            self._new[template.entry.id] = b""

    def write(self, wall_ms: int) -> Entry:
        """Sign the next entry."""
        template, new, log = self._next_template(), self._new, self._log
        recorded = template.entry
        author = self._authors[recorded.header.author]
        new[encode(recorded.header.hlc)] = encode(log.tick(wall_ms))
        for old in template.fresh:
            self._refresh(old)
        for item, parent, key_class, key in template.creates:
            self._rename(item, worknode_id(new[parent], key_class, self._fill(key)))
        for item, old in template.files:
            log.files[new[item][: log.id_bytes]] = self._blobs[old], self._salts[old]
            if old in template.fresh:
                is_left = log.leaves_copy(author.signer.public, new[old])
                (self._left.add if is_left else self._left.discard)(item)
        for item, begins in template.runs:
            if begins:
                self.running[new[item]] = wall_ms
            else:
                self.running.pop(new[item], None)
        refs, nheads = [new[ref] for ref in template.refs], template.nheads
        # A confirmation that was left out is only ever a head, so any other entry can replace it.
        unnamed = (entry for entry in self._recent if entry not in refs)
        refs = [ref or next(unnamed) for ref in refs]
        if len(refs) < HEADS_MAX:
            # Operations cite references by position, so further heads can only come last. That
            # makes heads of the cited entries too, which the author has seen anyway.
            others = (head for head in log.heads(author) if head not in refs)
            refs += list(islice(others, HEADS_MAX - len(refs)))
            nheads = len(refs)
        start = b"".join(map(encode, (template.session, tuple(refs), nheads)))
        entry = log.append(author, _BODY_START + start + self._fill(template.pieces))
        new[recorded.id] = entry.id
        self._recent.append(entry.id)
        return entry
