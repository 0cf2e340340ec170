"""The `audit` operation: log entries with their author, grant and validation result."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Final, TypedDict

import trio

from capability.data_body import parse_op
from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import NodeKey
from capability.links import Act
from capability.notary import data_of
from capability.verdict import Verdict
from crdt.hlc import milliseconds
from mesh.core.errors import Conflict, UsageError
from mesh.features.access.audit_export import AuditEntry, AuditOperation, write_export
from mesh.features.access.grant_chains import ChainLink, chain_of
from mesh.features.access.history import described, why
from mesh.features.agents.principals import Target, agents_of, nodes_of
from mesh.features.agents.registry import called
from mesh.operations.args import AuditArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.authorize import judge
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.names import short_id, title_of
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text, iso
from mesh.worknode.view import Views

#: An entry id or a prefix of one. Node ids look the same and take precedence.
_ENTRY: Final = re.compile(r"[0-9a-f]{8,64}")
#: Maximum number of a node's entries to scan for those of one agent.
SCANNED_MAX: Final = 20_000
#: Entries to process between checkpoints.
_TURN_ENTRIES: Final = 50


class AuditResult(TypedDict):
    """The matching entries, and the delegation chain of each grant that they use."""

    what: str
    name: str
    entries: list[AuditEntry]
    chains: dict[str, list[ChainLink]]
    file: str | None


async def audit(context: Context, args: AuditArgs) -> AuditResult:
    target = args["export"] and Path(args["export"])
    if target and not target.is_absolute():
        raise UsageError(
            f"the export path must be absolute: {args['export']!r:.80}", hint="start it with /"
        )
    what, name, numbers = await _select_entries(context, args["what"], args["limit"])
    rows = []
    for at, n in enumerate(numbers):
        rows.append(_row(context, n))
        if at % _TURN_ENTRIES == _TURN_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
    leaves = dict.fromkeys(row["grant"] for row in rows if row["grant"])
    answer: AuditResult = {
        "what": what,
        "name": name,
        "entries": rows,
        "chains": {leaf: chain_of(context, bytes.fromhex(leaf)) for leaf in leaves},
        "file": None,
    }
    if target:
        await write_export(context, target, rows, {"what": what, "name": name})
        answer["file"] = str(target)
    return answer


async def _select_entries(
    context: Context, words: str | None, limit: int
) -> tuple[str, str, list[int]]:
    """Resolve *words* to (kind, name, latest entry numbers, ascending); None means the mesh."""
    replica = context.node.replica
    if words is None:
        last = range(max(1, replica.table.last - limit + 1), replica.table.last + 1)
        name = title_of(replica, replica.store.root)
        return "mesh", name, sorted(last, key=replica.table.hlcs.__getitem__)
    found = nodes_of(context, words) or agents_of(context, words)
    if len(found) > 1:
        named = ", ".join(each.name for each in found)
        raise Conflict(f"{words!r:.80} is ambiguous: it matches {named}", hint="use the id instead")
    if found:
        (target,) = found
        some = await _of_author(replica.held, target, limit)
        return target.what, target.name, sorted(some)
    if _ENTRY.fullmatch(words.strip().lower()) and (entries := _by_id(replica, words)):
        if len(entries) > 1:
            raise Conflict(
                f"{words} is ambiguous: it matches {len(entries)} entries",
                hint="use a longer prefix",
            )
        return "operation", replica.table.ids[entries[0]].hex(), entries
    worknode_id = resolve(replica, words)
    return "worknode", title_of(replica, worknode_id), replica.held.touching(worknode_id)[-limit:]


def _by_id(replica: Replica, words: str) -> list[int]:
    """Return the entries with this id prefix. Cost: O(entries), or O(1) for a full id."""
    words = words.strip().lower()
    if len(words) == 64:
        n = replica.table.number.get(bytes.fromhex(words))
        return [] if n is None else [n]
    half = bytes.fromhex(words[: len(words) // 2 * 2])
    return [
        n
        for entry_id, n in replica.table.number.whole().items()
        if entry_id.startswith(half) and entry_id.hex().startswith(words)
    ]


async def _of_author(held: EntryStore, target: Target, limit: int) -> list[int]:
    """Return the latest entries of a node or of one of its agents."""
    assert target.node is not None
    if target.what == "node":
        both = [
            *_newest_first(held, target.node, LANE_AUTHORITY),
            *_newest_first(held, target.node, LANE_DATA),
        ]
        return sorted(both, key=lambda n: held.table.hlcs[n])[-limit:]
    found: list[int] = []
    for at, n in enumerate(islice(_newest_first(held, target.node, LANE_DATA), SCANNED_MAX)):
        data = data_of(held.read(n))
        if data is not None and data.session == target.session:
            found.append(n)
        if len(found) == limit:
            break
        if at % _TURN_ENTRIES == _TURN_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
    return found


def _newest_first(held: EntryStore, author: NodeKey, lane: int) -> Iterator[int]:
    """Yield the entries of one log, newest first, including those on forked branches."""
    log = held.ledger.lane(author, lane)
    if log is None:
        return
    forked = sorted(((seq, i) for i, (seq, *_) in log.branches.items()), reverse=True)
    number = held.table.number
    for seq in range(len(log), 0, -1):
        while forked and forked[0][0] >= seq:
            yield number[forked.pop(0)[1]]
        yield number[log.at(seq)]
    yield from (number[entry_id] for _, entry_id in forked)


def _row(context: Context, n: int) -> AuditEntry:
    """Describe entry *n*: its author, its grant and which of its operations are valid."""
    replica = context.node.replica
    entry, table = replica.held.read(n), replica.table
    views = Views(replica, label=context.labels())
    data, header = data_of(entry), entry.header
    counts = table.verdicts[n] == Verdict.COUNTS
    session = data.session if data is not None else b""
    act = replica.held.ledger.links.acts.get(entry.id)
    return {
        "entry": entry.id.hex(),
        "at": iso(milliseconds(header.hlc)),
        "by": views.who(header.author),
        "node_id": header.author.hex(),
        "session": session.hex() or None,
        "session_name": called(replica, header.author, session),
        "lane": "work" if header.lane else "rights",
        "seq": header.seq,
        "grant": header.leaf.hex() or None,
        "counts": counts and n not in table.parked,
        "reason": why(replica, views, entry) if not counts else _note(n, replica),
        "did": _acts(context, act) if data is None else _operations(replica, entry, n),
    }


def _note(n: int, replica: Replica) -> str | None:
    """Return a note for a valid entry that is parked or was adopted."""
    if n in replica.table.parked:
        return "its timestamp is in the future"
    return "adopted" if n in replica.table.adopted else None


def _acts(context: Context, act: Act | None) -> list[AuditOperation]:
    """Describe an authority entry as a list of operations."""
    label = context.labels()
    if act is None:
        return []
    acts = context.node.replica.held.ledger.links.acts
    whom: NodeKey | None
    verb, whom = "pin", None
    if act.grant is not None:
        verb, whom = "grant", act.grant.audience
    elif act.cut is not None:
        target = acts.get(act.cut.target)
        verb = "revoke"
        whom = target.grant.audience if target is not None and target.grant is not None else None
    elif act.adopt is not None:
        verb, whom = "adopt", act.adopt.ranges[0].author if act.adopt.ranges else None
    name, short = (label(whom), whom.hex()[:8]) if whom else ("", "")
    return [
        {
            "field": None,
            "worknode": None,
            "counts": True,
            "reason": None,
            "did": verb,
            "value": f"{name} ({short})" if name else short,
        }
    ]


def _operations(replica: Replica, entry: Entry, n: int) -> list[AuditOperation]:
    """Describe each operation of a data entry, with the reason if it is invalid."""
    data, ledger = data_of(entry), replica.held.ledger
    assert data is not None
    counts, births = replica.table.counts(n), replica.store.judging_births()
    under = (
        ledger.adopter(entry.header, entry.id)
        if n in replica.table.adopted
        else ledger.authority(entry.header.leaf, entry.header.author)
    )
    found: list[AuditOperation] = []
    for index in range(len(data.ops)):
        op = parse_op(data, index)
        if op is None:
            found.append(
                {
                    "did": "unknown",
                    "field": None,
                    "value": None,
                    "worknode": None,
                    "counts": False,
                    "reason": "this version cannot read it",
                }
            )
            continue
        reason = None
        if counts and under is not None:
            judged = judge(
                op,
                authority=under,
                author=entry.header.author,
                session=data.session,
                seq=entry.header.seq,
                births=births,
            )
            reason = None if judged.verdict is Verdict.COUNTS else judged.reason
        exists = replica.store.exists(op.node)
        found.append(
            {
                **described(op),
                "worknode": {
                    "id": id_text(op.node),
                    "short": short_id(replica, op.node) if exists else id_text(op.node)[:8],
                    "title": title_of(replica, op.node) if exists else "",
                },
                "counts": counts and reason is None,
                "reason": reason,
            }
        )
    return found
