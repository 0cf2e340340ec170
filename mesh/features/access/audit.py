"""The `audit` operation: log entries with their author, grant and validation result."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Final, NotRequired, TypedDict

import trio

from capability import bodies, ops, permissions
from capability.boxes import is_encrypted
from capability.data_body import Data, is_padding, parse_op
from capability.entry import KIND_KEYS, LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import NodeKey
from capability.limits import NEVER_MS
from capability.links import AuthorityEntry
from capability.verdict import Verdict
from crdt.hlc import milliseconds
from mesh.core.errors import Conflict, UsageError
from mesh.features.access.audit_export import AuditEntry, AuditOperation, as_signed, write_export
from mesh.features.access.history import describe_change, invalid_reason
from mesh.features.agents.principals import Target, agents_of, nodes_of
from mesh.features.agents.registry import session_label
from mesh.operations.args import AuditArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.authorize import authorize_op
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.rejections import describe_rejection
from mesh.replica.write.grants import revoked_by
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Views
from mesh.worknode.lookup.names import WorknodeRef, short_id, title_of
from mesh.worknode.resumption.pruned import pruned_before_encryption_ms
from mesh.worknode.syntax.text import id_text, iso

#: An entry id or a prefix of one. Node ids look the same and take precedence.
_ENTRY: Final = re.compile(r"[0-9a-f]{8,64}")
#: Maximum number of a node's entries to scan for those of one agent.
SCANNED_MAX: Final = 20_000
#: Entries to process between checkpoints.
_CHECKPOINT_ENTRIES: Final = 50
_KINDS: Final = {bodies.MEMBER: "member", bodies.JOIN: "ticket", bodies.SESSION: "session"}
_CAVEATS: Final = {
    bodies.CAVEAT_OPS: "allowed operations",
    bodies.CAVEAT_FIELDS: "allowed fields",
    bodies.CAVEAT_SEQ: "maximum log entries",
    bodies.CAVEAT_DEPTH: "maximum chain length",
    bodies.CAVEAT_SESSION: "restricted to session",
    bodies.CAVEAT_CHILD_PERMS: "may delegate only",
    bodies.CAVEAT_GRANTS: "maximum uses",
    bodies.CAVEAT_ISSUE_BEFORE: "must be used before",
}
_CODES: Final = {code: name[3:].lower() for name, code in vars(ops).items() if name[:3] == "OP_"}


class GrantTerms(TypedDict, total=False):
    """
    The readable contents of a grant: recipient, permissions, scope and expiry.

    These keys are omitted for a step in a delegation chain that is not a readable grant.
    """

    to: str
    to_name: str
    kind: str
    allows: list[str]
    on: list[WorknodeRef]
    expires_at: str | None
    caveats: list[str]
    revoked: list[str]


class ChainLink(GrantTerms):
    """One grant in a chain of delegated permissions, with its issuer and whether it is valid."""

    grant: str
    at: str
    by: str
    by_name: str
    counts: bool
    reason: str | None


def _chain_of(context: Context, leaf: bytes) -> list[ChainLink]:
    """
    Describe the chain of delegations that leads from the mesh's root key to the grant *leaf*.

    Grants that this node has not received are omitted, together with those before them.
    """
    acts = context.node.replica.entry_store.ledger.links.acts
    links = []
    while leaf and (act := acts.get(leaf)) is not None:
        links.append(_link(context, act))
        leaf = act.header.leaf
    return links[::-1]


def _link(context: Context, act: AuthorityEntry) -> ChainLink:
    replica = context.node.replica
    label = context.labels()
    ledger = replica.entry_store.ledger
    grant = act.grant
    link: ChainLink = {
        "grant": act.id.hex(),
        "at": iso(milliseconds(act.header.hlc)),
        "by": act.header.author.hex(),
        "by_name": label(act.header.author),
        "counts": act.counts,
        "reason": None if act.counts else describe_rejection(act.reason),
    }
    if grant is None:
        return link
    revocations = [
        revocation
        for revocation in ledger.cuts_of(act.id)
        if revocation.cut and revocation.cut.target == act.id
    ]
    return {
        **link,
        "to": grant.audience.hex(),
        # A ticket's key has no name, so show its role instead.
        "to_name": label(grant.audience) or grant.label,
        "kind": _KINDS.get(grant.akind, "unknown"),
        "allows": [name.lower() for name in permissions.names(grant.perms)],
        "on": [
            {
                "id": id_text(scope.id),
                "short": short_id(replica, scope.id),
                "title": title_of(replica, scope.id) if replica.store.exists(scope.id) else "",
            }
            for scope in grant.scopes
        ],
        "expires_at": None if grant.exp_ms >= NEVER_MS else iso(grant.exp_ms),
        "caveats": [_caveat(key, value) for key, value in grant.caveats],
        "revoked": [revoked_by(ledger, revocation) for revocation in revocations],
    }


def _caveat(key: int, value: object) -> str:
    """
    Describe a caveat on a grant in a few words, for display.

    A caveat that this version does not know makes the grant allow nothing, and is shown as such.
    """
    if (key, value) == bodies.RUNS_ONLY:
        return "only what a task's run stores"
    if (key, value) == bodies.READS_SCOPES:
        return "reads only its subtrees"
    name = _CAVEATS.get(key)
    if name is None:
        return f"unknown restriction {key}: this grant allows nothing"
    if key == bodies.CAVEAT_CHILD_PERMS and isinstance(value, int):
        return f"{name}: {', '.join(permissions.names(value)).lower()}"
    if key == bodies.CAVEAT_ISSUE_BEFORE and isinstance(value, int):
        return f"{name}: {iso(value)}"
    if key == bodies.CAVEAT_OPS and isinstance(value, tuple):
        return f"{name}: {', '.join(_CODES.get(code, str(code)) for code in value)}"
    if isinstance(value, tuple):
        return f"{name}: {', '.join(map(str, value))}"
    return f"{name}: {value.hex() if isinstance(value, bytes) else value}"


class AuditPruning(TypedDict):
    """The mesh's latest pruning: its number, time and keeper."""

    generation: int
    at: str
    by: str
    node_id: str
    #: Present if it has only encrypted the log: when work was last pruned, if ever.
    pruned_at: NotRequired[str | None]


class AuditResult(TypedDict):
    """The result of `mesh audit`: matching log entries, and the grants that authorize them."""

    what: str
    name: str
    entries: list[AuditEntry]
    chains: dict[str, list[ChainLink]]
    file: str | None
    pruning: NotRequired[AuditPruning]


async def audit(context: Context, args: AuditArgs) -> AuditResult:
    target = args["export"] and Path(args["export"])
    if target and not target.is_absolute():
        raise UsageError(
            f"the export path must be absolute: {args['export']!r:.80}",
            hint="give the full path, starting with /",
        )
    entry_store = context.node.replica.entry_store
    kind, name, numbers = await _select_entries(context, args["what"], args["limit"])
    rows = []
    for index, n in enumerate(numbers):
        entry_store.require_current()
        rows.append(_row(context, n))
        if index % _CHECKPOINT_ENTRIES == _CHECKPOINT_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
    leaves = dict.fromkeys(row["grant"] for row in rows if row["grant"])
    result: AuditResult = {
        "what": kind,
        "name": name,
        "entries": rows,
        "chains": {leaf: _chain_of(context, bytes.fromhex(leaf)) for leaf in leaves},
        "file": None,
    }
    if (pruning := context.node.replica.entry_store.ledger.pruning) is not None:
        order = pruning.order
        result["pruning"] = {
            "generation": order.generation,
            "at": iso(order.at_ms),
            "by": context.labels()(order.keeper) or order.keeper.hex()[:8],
            "node_id": order.keeper.hex(),
        }
        if (pruned_ms := pruned_before_encryption_ms(context.node.replica.store)) is not None:
            result["pruning"]["pruned_at"] = iso(pruned_ms) if pruned_ms else None
    if target:
        await write_export(context, target, rows, {"what": kind, "name": name})
        result["file"] = str(target)
    return result


async def _select_entries(
    context: Context, reference: str | None, limit: int
) -> tuple[str, str, list[int]]:
    """
    Select the log entries to audit for a node, agent, entry id or item named by the user.

    With no *reference*, select from the whole log. Return what kind of thing was named, its display
    name, and the row numbers of its latest *limit* entries, oldest first.
    """
    replica = context.node.replica
    if reference is None:
        last = range(max(1, replica.table.last - limit + 1), replica.table.last + 1)
        name = title_of(replica, replica.store.root)
        return "mesh", name, sorted(last, key=replica.table.hlcs.__getitem__)
    matches = nodes_of(context, reference) or agents_of(context, reference)
    if len(matches) > 1:
        names = ", ".join(match.name for match in matches)
        raise Conflict(
            f"the node or agent name {reference!r:.80} is ambiguous: it matches {names}",
            hint="use the id instead",
        )
    if matches:
        (target,) = matches
        numbers = await _entries_by_author(replica.entry_store, target, limit)
        return target.what, target.name, sorted(numbers)
    if _ENTRY.fullmatch(reference.strip().lower()) and (entries := _by_id(replica, reference)):
        if len(entries) > 1:
            raise Conflict(
                f"{reference} is ambiguous: it matches {len(entries)} log entries",
                hint="use a longer prefix of the entry's id",
            )
        return "operation", replica.table.ids[entries[0]].hex(), entries
    worknode_id = resolve(replica, reference)
    return (
        "worknode",
        title_of(replica, worknode_id),
        replica.entry_store.touching(worknode_id)[-limit:],
    )


def _by_id(replica: Replica, reference: str) -> list[int]:
    """
    Return the row numbers of the log entries whose id starts with the hex *reference*.

    Cost: O(entries), or O(1) for a full id.
    """
    reference = reference.strip().lower()
    if len(reference) == 64:
        n = replica.table.number.get(bytes.fromhex(reference))
        return [] if n is None else [n]
    return list(replica.table.starting_with(reference))


async def _entries_by_author(store: EntryStore, target: Target, limit: int) -> list[int]:
    """Return the row numbers of the latest log entries written by a node or by one agent."""
    assert target.node is not None
    if target.what == "node":
        both = [
            *_newest_first(store, target.node, LANE_AUTHORITY),
            *_newest_first(store, target.node, LANE_DATA),
        ]
        return sorted(both, key=lambda n: store.table.hlcs[n])[-limit:]
    numbers: list[int] = []
    for index, n in enumerate(islice(_newest_first(store, target.node, LANE_DATA), SCANNED_MAX)):
        data = store.data_at(n)
        if data is not None and data.session == target.session:
            numbers.append(n)
        if len(numbers) == limit:
            break
        if index % _CHECKPOINT_ENTRIES == _CHECKPOINT_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
    return numbers


def _newest_first(store: EntryStore, author: NodeKey, lane: int) -> Iterator[int]:
    """
    Yield the row numbers of the entries in one author's log, newest first.

    If the log has forked, the entries of all its branches are included.
    """
    log = store.ledger.lane(author, lane)
    if log is None:
        return
    forked = sorted(((seq, i) for i, (seq, *_) in log.branches.items()), reverse=True)
    number = store.table.number
    for seq in log.seqs_backwards():
        while forked and forked[0][0] >= seq:
            yield number[forked.pop(0)[1]]
        yield number[log.at(seq)]
    yield from (number[entry_id] for _, entry_id in forked)


def _row(context: Context, n: int) -> AuditEntry:
    """Build the audit report's row for log entry *n*: its author, grant and valid operations."""
    replica = context.node.replica
    entry = as_signed(replica.entry_store, n)
    table = replica.table
    views = Views(replica, label=context.labels())
    data = replica.entry_store.data_of(entry)
    header = entry.header
    is_valid = table.verdicts[n] == Verdict.COUNTS
    session = data.session if data is not None else b""
    act = replica.entry_store.ledger.links.acts.get(entry.id)
    row: AuditEntry = {
        "entry": entry.id.hex(),
        "at": iso(milliseconds(header.hlc)),
        "by": views.author_name(header.author),
        "node_id": header.author.hex(),
        "session": session.hex() or None,
        "session_name": session_label(replica, header.author, session),
        "lane": "work" if header.lane else "rights",
        "seq": header.seq,
        "grant": header.leaf.hex() or None,
        "counts": is_valid and n not in table.parked,
        "reason": invalid_reason(replica, views, entry) if not is_valid else _note(n, replica),
        "did": _authority_operations(context, act)
        if data is None
        else _operations(replica, entry, data, n),
    }
    if header.kind == KIND_KEYS:
        row["did"] = [_on_rights("share keys", "")]
    if entry.is_blanked:
        row["blanked"] = True
    if is_encrypted(entry) and (data is None or None in (data.keys or ())):
        row["unread"] = True
    return row


def _note(n: int, replica: Replica) -> str | None:
    """
    Return the audit remark for a valid log entry that is a special case, or None.

    The cases are an entry that is not applied yet because it lacks its key or its timestamp is in
    the future, and one that was adopted after its author was revoked.
    """
    if any(n in locked for locked in replica.entry_store.locked.values()):
        return "its key has not arrived"
    if n in replica.table.parked:
        return "its timestamp is in the future"
    return "adopted" if n in replica.table.adopted else None


def _authority_operations(context: Context, act: AuthorityEntry | None) -> list[AuditOperation]:
    """Describe a log entry that changes permissions, such as a grant, for the audit report."""
    label = context.labels()
    if act is None:
        return []
    acts = context.node.replica.entry_store.ledger.links.acts
    subject: NodeKey | None
    verb = "pin"
    subject = None
    if act.grant is not None:
        verb = "grant"
        subject = act.grant.audience
    elif act.cut is not None:
        target = acts.get(act.cut.target)
        verb = "revoke"
        subject = target.grant.audience if target is not None and target.grant is not None else None
    elif act.adopt is not None:
        verb = "adopt"
        subject = act.adopt.ranges[0].author if act.adopt.ranges else None
    name, short = (label(subject), subject.hex()[:8]) if subject else ("", "")
    return [_on_rights(verb, f"{name} ({short})" if name else short)]


def _on_rights(verb: str, value: str) -> AuditOperation:
    return {
        "field": None,
        "worknode": None,
        "counts": True,
        "reason": None,
        "did": verb,
        "value": value,
    }


def _operations(replica: Replica, entry: Entry, data: Data, n: int) -> list[AuditOperation]:
    """Describe each operation in a log entry that changes data, with the reason if invalid."""
    ledger = replica.entry_store.ledger
    fold = replica.entry_store.fold
    is_valid = replica.table.should_apply(n)
    origins = replica.store.authorization_origins()
    authority = (
        ledger.adopter(entry.header, entry.id)
        if n in replica.table.adopted
        else ledger.authority(entry.header.leaf, entry.header.author)
    )
    operations: list[AuditOperation] = []
    for index in range(len(data.ops)):
        if (entry.is_blanked or data.keys is not None) and is_padding(data.ops[index]):
            continue
        op = parse_op(data, index)
        if op is None:
            operations.append(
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
        if is_valid and authority is not None:
            validation = authorize_op(
                op,
                authority=authority,
                author=entry.header.author,
                session=data.session,
                seq=entry.header.seq,
                origins=origins,
            )
            if validation.verdict is not Verdict.COUNTS:
                reason = describe_rejection(validation.reason)
            elif data.keys is not None and fold.box_verdict(data, index) is not True:
                reason = "it is encrypted for other readers than those of its item"
        exists = replica.store.exists(op.node)
        operations.append(
            {
                **describe_change(op),
                "worknode": {
                    "id": id_text(op.node),
                    "short": short_id(replica, op.node) if exists else id_text(op.node)[:8],
                    "title": title_of(replica, op.node) if exists else "",
                },
                "counts": is_valid and reason is None,
                "reason": reason,
            }
        )
    return operations
