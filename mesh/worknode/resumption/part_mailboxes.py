"""
The messages of a task that has restarted. They lie in several mailboxes, and are never moved.

A node appends a message to the part that it takes for the current one, so that the message is
pruned with that part. The node may be behind, so the reader must be able to find the message in any
part. Each sending node names its latest part in a register of the address's marker, and each
message names the part to which that node wrote before. These links make one *stream* for each node.
What a node has sent to the address itself, as before the first restart, is another stream.

One node's messages arrive in their order. So a timestamp for each stream says how far earlier parts
have read, and each start of a part records that *position*.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator, Mapping
from itertools import chain, takewhile
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import RegisterCell
from crdt.classes import define, field
from mesh.core.writes import SetRegister, Write
from mesh.worknode.lifecycle.markers import OF_RESTART, marker_id
from mesh.worknode.lookup.reading import Readable, log, register
from mesh.worknode.resumption.mailbox import (
    MAILBOX,
    MailboxMessage,
    message_in,
    message_write,
    messages_of,
    taken_by,
)
from mesh.worknode.resumption.parts import (
    address_of,
    current_part,
    has_ever_restarted,
    last_part,
    latest_part,
    part_of,
    start_of,
)
from mesh.worknode.resumption.pruned import was_created
from mesh.worknode.resumption.steps import Line
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import from_json, id_bytes, id_text, to_json

#: A repeated key is found among at least this many of each node's latest messages.
KEYS_MAX: Final = 1_000
#: The ids that a node caches for that search, at about 150 bytes each. A guess.
_CACHED_IDS_MAX: Final = 100_000
#: The prefix of a marker's registers, which is followed by a sender.
_SENT_TO: Final = "_sent_to:"
#: The prefix of a part's registers with a position, which is followed by the name of a start.
_POSITION: Final = "_position:"
_DIRECT: Final = " direct"


class Position(NamedTuple):
    """What earlier parts have read: each stream *until* a timestamp, and *more* ids beyond it."""

    until: Mapping[str, int]
    more: frozenset[str]


NOTHING_READ: Final = Position({}, frozenset())


class _Sent(NamedTuple):
    """One node's messages in one mailbox, the oldest first, and the part that it used before."""

    messages: list[MailboxMessage]
    before: WorknodeId | None


class _Keys(NamedTuple):
    """Like `_Sent`, with only the timestamp of each id."""

    stamps: dict[str, int]
    before: WorknodeId | None


@define(eq=False)
class KeyCache:
    """Caches the message ids in parts that a sender no longer writes to, which may be on disk."""

    _by_mailbox: dict[tuple[WorknodeId, str], _Keys] = field(factory=dict)
    _count: int = 0

    def get(self, part: WorknodeId, sender: str) -> _Keys | None:
        return self._by_mailbox.get((part, sender))

    def put(self, part: WorknodeId, sender: str, keys: _Keys) -> None:
        self._by_mailbox[part, sender] = keys
        self._count += len(keys.stamps)
        while self._count > _CACHED_IDS_MAX:
            self._count -= len(self._by_mailbox.pop(next(iter(self._by_mailbox))).stamps)


def position_write(part: WorknodeId, start_name: str, position: Position) -> Write:
    value = from_json({"until": dict(position.until), "more": sorted(position.more)})
    return SetRegister(part, NS_PLAIN, _POSITION + start_name, value)


def position_at(replica: Readable, task: WorknodeId, start_name: str | None) -> Position:
    """Return what had been read before a part's start; nothing without a start."""
    if start_name is None:
        return NOTHING_READ
    match to_json(register(replica, task, NS_PLAIN, _POSITION + start_name)):
        case {"until": dict(until), "more": list(more)}:
            stamps = {name: hlc for name, hlc in until.items() if type(hlc) is int}
            return Position(stamps, frozenset(map(str, more)))
    return NOTHING_READ


def positions_of(replica: Readable, task: WorknodeId) -> list[Position]:
    """Return the position of each start of a task. It has several if it was created twice."""
    names = [name for name, _ in _registers(replica.store, task, _POSITION)]
    return [position_at(replica, task, name) for name in names] or [NOTHING_READ]


@define
class Mailboxes:
    """The messages to one task, wherever they lie. It is valid until the replica changes."""

    replica: Readable
    address: WorknodeId
    cache: KeyCache = field(factory=KeyCache)

    @classmethod
    def of(cls, replica: Readable, task: WorknodeId, cache: KeyCache | None = None) -> Mailboxes:
        """Return the mailboxes of *task*, which may be a part."""
        return cls(replica, address_of(replica.store, task), cache or KeyCache())

    def after(self, position: Position) -> dict[str, MailboxMessage]:
        """Return the messages that earlier parts have not read, by id, the oldest first."""
        if not has_ever_restarted(self.replica.store, self.address):
            return messages_of(self.replica, self.address)
        later = list(chain(*self._streams_after(position).values()))
        read = self._read_among(later, position)
        found: dict[str, MailboxMessage] = {}
        for message in sorted(later, key=lambda it: it.hlc):
            if message.id not in read:
                found.setdefault(message.id, message)
        return found

    def unread_by(
        self, task: WorknodeId, line: Line, confirmations: Container[str]
    ) -> list[MailboxMessage]:
        """Return the messages that a *line* of the address or of a part has yet to take."""
        is_part = task != self.address
        start = start_of(self.replica, task, line, confirmations) if is_part else None
        taken = taken_by(line.steps)
        messages = self.after(position_at(self.replica, task, start.run if start else None))
        return [it for it in messages.values() if it.id not in taken]

    def advanced(self, position: Position, taken: Collection[str]) -> Position:
        """Return the position after a part that began at *position* and has *taken* those ids."""
        streams = self._streams_after(position)
        read = self._read_among(list(chain(*streams.values())), position).union(taken)
        until = dict(position.until)
        more: set[str] = set()
        for name, messages in streams.items():
            passed = list(takewhile(lambda it: it.id in read, messages))
            if passed:
                until[name] = passed[-1].hlc
            more.update(it.id for it in messages[len(passed) :] if it.id in read)
        return Position(until, frozenset(more))

    def find(self, message_id: str) -> MailboxMessage | None:
        """Return the first message with that id among the latest ones."""
        if not has_ever_restarted(self.replica.store, self.address):
            return messages_of(self.replica, self.address).get(message_id)
        places = {mailbox for _, mailbox, stamps in self._latest_ids() if message_id in stamps}
        found = (messages_of(self.replica, mailbox).get(message_id) for mailbox in places)
        return min(filter(None, found), key=lambda it: it.hlc, default=None)

    def writes(self, key: str, text: str, traceparent: str = "") -> list[Write]:
        """Return the writes by which this node adds a message."""
        store = self.replica.store
        target = current_part(store, self.address)
        sender = _sender(self.replica.author)
        latest = None if target == self.address else self._latest_parts().get(sender)
        # A stream whose last part a revocation has voided must still lead to that part.
        if target == self.address or (latest is not None and not was_created(store, latest)):
            return [message_write(self.address, key, text, None, traceparent)]
        # While entries are missing, an earlier part can seem to be the current one. A stream must
        # not go back, so this node then keeps writing to its latest part.
        if latest is not None and _rank(store, latest) >= _rank(store, target):
            before = self._sent_to(latest, sender).before
            return [message_write(latest, key, text, before, traceparent)]
        marker = marker_id(self.address, OF_RESTART)
        return [
            message_write(target, key, text, latest, traceparent),
            SetRegister(marker, NS_PLAIN, _SENT_TO + sender, id_text(target)),
        ]

    def needed_parts(self, apart_hlc: int | None = None) -> set[WorknodeId]:
        """
        Return the parts that a pruning must keep: the last two, and those with unread mail.

        If a member has been working apart since *apart_hlc*, the task may go on with that member's
        parts, and then reads again whatever was unread at that time.
        """
        reader = last_part(self.replica, self.address)
        if apart_hlc is not None:
            reader = _part_at(self.replica.store, reader, apart_hlc)
        # Also after a fresh start, the latest part has the count of what the task has spent.
        part = latest_part(self.replica.store, self.address)
        needed = {reader, part.id, part.shifted(-1).id} if part.number else set()
        for position in positions_of(self.replica, reader):
            for sender, latest in self._stream_ends():
                needed.update(self._chain_after(sender, latest, position.until.get(sender, 0)))
        return needed

    # -- streams --------------------------------------------------------------------------------

    def _latest_parts(self) -> dict[str, WorknodeId]:
        marker = marker_id(self.address, OF_RESTART)
        named = _registers(self.replica.store, marker, _SENT_TO)
        return {sender: part for sender, text in named if (part := _item(text))}

    def _stream_ends(self) -> Iterator[tuple[str, WorknodeId]]:
        """
        Yield each sender, with the last part of its stream that can be read.

        A revocation may have voided its latest part. That part is created again only after the task
        has read the earlier ones again, so those must not wait for it.
        """
        store = self.replica.store
        for sender, latest in self._latest_parts().items():
            if was_created(store, latest):
                yield sender, latest
                continue
            part = latest_part(store, self.address)
            while part.number and store.exists(part.id):
                if self._sent_to(part.id, sender).messages:
                    yield sender, part.id
                    break
                part = part.shifted(-1)

    def _sent_by_all(self, mailbox: WorknodeId, only: str | None = None) -> dict[str, _Sent]:
        found: dict[str, _Sent] = {}
        for hlc, author, value in log(self.replica, mailbox, *MAILBOX[:2]):
            sender = _sender(author)
            if only in {None, sender} and (message := message_in(record := to_json(value), hlc)):
                sent = found.get(sender) or _Sent([], _item(record.get("before")))
                found[sender] = sent
                sent.messages.append(message)
        return found

    def _sent_to(self, part: WorknodeId, sender: str) -> _Sent:
        return self._sent_by_all(part, sender).get(sender) or _Sent([], None)

    def _streams_after(self, position: Position) -> dict[str, list[MailboxMessage]]:
        streams = {}
        for sender, sent in self._sent_by_all(self.address).items():
            until = position.until.get(sender + _DIRECT, 0)
            streams[sender + _DIRECT] = [it for it in sent.messages if it.hlc > until]
        for sender, latest in self._stream_ends():
            by_part = self._chain_after(sender, latest, position.until.get(sender, 0))
            # The messages in a part whose creation has not arrived are not applied yet. Leave the
            # stream out until then, or the position would move past them, and they would be lost.
            if all(was_created(self.replica.store, part) for part in by_part):
                streams[sender] = list(chain(*reversed(by_part.values())))
        return streams

    def _chain_after(
        self, sender: str, latest: WorknodeId, until: int
    ) -> dict[WorknodeId, list[MailboxMessage]]:
        """Return a sender's messages after *until* by their part, the latest part first."""
        by_part: dict[WorknodeId, list[MailboxMessage]] = {}
        part: WorknodeId | None = latest
        while part is not None and part not in by_part:
            sent = self._sent_to(part, sender)
            later = [it for it in sent.messages if it.hlc > until]
            if later or not sent.messages:
                by_part[part] = later
            part = sent.before if len(later) == len(sent.messages) else None
        return by_part

    # -- repeated keys --------------------------------------------------------------------------

    def _read_among(self, messages: list[MailboxMessage], position: Position) -> set[str]:
        """Return the ids of *messages* that earlier parts have read, perhaps from another node."""
        ids = {message.id for message in messages}
        read = ids & position.more
        for stream, _, stamps in self._latest_ids() if ids else ():
            until = position.until.get(stream, 0)
            read.update(it for it in ids.intersection(stamps) if stamps[it] <= until)
        return read

    def _latest_ids(self) -> Iterator[tuple[str, WorknodeId, dict[str, int]]]:
        """Yield a stream, a mailbox and the ids there, for each stream's last `KEYS_MAX`."""
        for sender, sent in self._sent_by_all(self.address).items():
            yield sender + _DIRECT, self.address, _keys(sent).stamps
        for sender, latest in self._stream_ends():
            part = latest
            keys = _keys(self._sent_to(part, sender))
            count = 0
            while keys.stamps:
                yield sender, part, keys.stamps
                count += len(keys.stamps)
                if keys.before is None or count >= KEYS_MAX:
                    break
                part = keys.before
                keys = self._keys_of_left_part(part, sender)

    def _keys_of_left_part(self, part: WorknodeId, sender: str) -> _Keys:
        known = self.cache.get(part, sender)
        if known is not None and part not in self.replica.store.pruned_keys:
            return known
        keys = _keys(self._sent_to(part, sender))
        if keys.stamps and known is None:
            self.cache.put(part, sender, keys)
        return keys


def _part_at(store: Store, task: WorknodeId, hlc: int) -> WorknodeId:
    """Go back from the part *task* to the one that was current at *hlc*, or to a pruned one."""
    part = part_of(store, task)
    while part and part.number and (creation := store.creation(task)) and creation[1].hlc > hlc:
        part = part.shifted(-1)
        task = part.id
    return task


def _keys(sent: _Sent) -> _Keys:
    return _Keys({it.id: it.hlc for it in reversed(sent.messages)}, sent.before)


def _sender(author: NodeKey) -> str:
    return author[:8].hex()


def _item(text: object) -> WorknodeId | None:
    return id_bytes(text) if isinstance(text, str) else None


def _rank(store: Store, task: WorknodeId) -> tuple[int, int]:
    part = part_of(store, task)
    return (0, 0) if part is None else (part.era, part.number)


def _registers(store: Store, item: WorknodeId, prefix: str) -> Iterator[tuple[str, object]]:
    """Yield the rest of the name, and the value, of each register whose name has *prefix*."""
    record = store.worknodes.get(item)
    for (_, name, _), cell in record.cells.items() if record else ():
        if name.startswith(prefix) and isinstance(cell, RegisterCell):
            yield name.removeprefix(prefix), cell.value
