"""Operations on rights: what a member, an agent or a ticket may do is taken back."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, TypedDict

import trio
from attrs import evolve

from capability.bodies import MEMBER
from capability.ids import NodeKey, WorknodeId
from capability.notary import data_of
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.inputs import Adopt, Revoke
from mesh.features.access.references import MemberRef, WorknodeRef, worknode_ref
from mesh.features.agents.principals import Target, givers, node_of, target_of
from mesh.operations.args import AdoptArgs, RevokeArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.replica.authority.adopt import left_out, may_adopt
from mesh.replica.authority.revoke import Plan, plan_of, revocable
from mesh.replica.replica import Replica
from mesh.worknode.dates import parse_instant
from mesh.worknode.names import title_of
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text, iso, parse_duration

#: Worknodes that an answer names; it says how many there are.
NAMED_MAX: Final = 10
#: After so many entries others get their turn.
_TURN_ENTRIES: Final = 50
_DAY: Final = re.compile(r"\d{4}-\d\d-\d\d")


class AuthorEntries(MemberRef):
    """The number of affected entries by one author."""

    entries: int


class Impact(TypedDict):
    """The entries and Worknodes affected by a change of authority."""

    entries: int
    authors: list[AuthorEntries]
    worknodes: int
    named: list[WorknodeRef]


class Scope(TypedDict):
    """The Worknode to which a revocation is limited."""

    id: str
    title: str


class RevokeResult(Impact):
    """A revocation, or its preview if `done` is false."""

    what: str
    name: str
    node_id: str | None
    on: Scope | None
    since: str | None
    out: list[MemberRef]
    remains: str | None
    outdated: list[MemberRef]
    done: bool
    revocations: list[str]


class AdoptResult(MemberRef, Impact):
    """An adoption, or its preview if `done` is false."""

    done: bool
    adoption: str | None


async def revoke(context: Context, args: RevokeArgs) -> RevokeResult:
    await context.node.settled()
    replica = context.node.replica
    target = target_of(context, args["who"])
    on = resolve(replica, args["on"]) if args["on"] else None
    if on is not None:
        target = _only_for(replica, target, on)
    now = context.node.now()
    since_ms = since_of(args["since"], now.wall_ms)
    mine = {each: revocable(replica.writer, each, target.node, now) for each in target.grants}
    grants = [grant for found in mine.values() for grant in found]
    if not grants:
        raise Denied(
            f"this node may not take back the rights of {target.name}: it neither gave them nor "
            "stands above who did",
            hint=f"ask {givers(context, target.grants)}",
        )
    plans = [plan_of(replica.held, grant, since_ms) for grant in grants]
    left = [grant for grant, found in mine.items() if not found and on is None]
    answer: RevokeResult = {
        "what": target.what,
        "name": target.name,
        "node_id": target.node.hex() if target.node is not None else None,
        "on": None if on is None else {"id": id_text(on), "title": title_of(replica, on)},
        "since": None if since_ms is None else iso(since_ms),
        "out": _out(context, plans),
        "remains": givers(context, left) if left else None,
        **await touched(context, sorted({n for plan in plans for n in plan.lost})),
        "outdated": _outdated(context),
        "done": False,
        "revocations": [],
    }
    if args["yes"] and not args["dry_run"]:
        made = await context.node.request(
            lambda number: Revoke(number, tuple(grants), since_ms, args["reason"] or "")
        )
        assert isinstance(made, tuple)
        answer |= {"done": True, "revocations": [entry_id.hex() for entry_id in made]}
    return answer


async def adopt(context: Context, args: AdoptArgs) -> AdoptResult:
    await context.node.settled()
    node = context.node
    replica = node.replica
    member = node_of(context, args["who"])
    author = member.node
    assert author is not None
    on = resolve(replica, args["on"]) if args["on"] else None
    entries = left_out(replica.held, author, on)
    if not entries:
        raise Precondition(
            f"all that {member.name} wrote{' there' if on else ''} and that is here counts",
            hint="`mesh history` says of each write whether it counts, and why not",
        )
    if replica.held.ledger.retires(author):
        raise Denied(
            f"nobody may take in what {member.name} wrote: nobody stands above a founder",
            hint="if that machine comes back, invite it: it writes again what does not count",
        )
    if may_adopt(replica.writer, author, node.now()) is None:
        raise Denied(
            f"this node may not take in what {member.name} wrote: it does not stand above it",
            hint="ask whoever invited that member, or the founder of the mesh",
        )
    answer: AdoptResult = {
        "name": member.name,
        "node_id": author.hex(),
        **await touched(context, entries),
        "done": False,
        "adoption": None,
    }
    if args["yes"] and not args["dry_run"]:
        made = await node.request(lambda number: Adopt(number, author, tuple(entries)))
        assert isinstance(made, bytes)
        answer |= {"done": True, "adoption": made.hex()}
    return answer


def _outdated(context: Context) -> list[MemberRef]:
    """Return the connected peers whose version ignores revocations."""
    peers = context.node.status()["outdated"]
    assert isinstance(peers, list)
    return peers


def _only_for(replica: Replica, target: Target, worknode_id: WorknodeId) -> Target:
    """The same with the grants alone that are for this one Worknode."""
    links = replica.held.ledger.links
    theirs = ((each, links.acts[each].passes) for each in target.grants)
    only = tuple(each for each, passes in theirs if passes and passes.scopes == (worknode_id,))
    if not only or worknode_id == replica.store.root:
        raise Precondition(
            f"{target.name} was granted nothing for {title_of(replica, worknode_id)} alone",
            hint="what it may do everywhere ends without --on",
        )
    return evolve(target, grants=only)


def since_of(text: str | None, now_ms: int) -> int | None:
    """A moment that has been: a span counts back from now, and a day begins at midnight."""
    if not text:
        return None
    try:
        return now_ms - parse_duration(text) * 1_000
    except UsageError:
        text = f"{text} 00:00" if _DAY.fullmatch(text.strip()) else text
    found = parse_instant(text, now_ms, LocalZone())
    if found > now_ms:
        raise UsageError(
            f"{text!r:.80} is still to come", hint="write 2h, 2026-12-24 or 2026-12-24 18:00"
        )
    return found


def _out(context: Context, plans: list[Plan]) -> list[MemberRef]:
    """The members that are none any more: also those that the one had let in."""
    ledger, label = context.node.replica.held.ledger, context.labels()
    gone = {grant for plan in plans for grant in plan.grants}
    found: list[MemberRef] = []
    for author in dict.fromkeys(author for plan in plans for author in plan.authors):
        left = [
            act
            for act in ledger.grants_held(author)
            if act.counts and act.grant and act.grant.akind == MEMBER
        ]
        is_out = left and all(act.id in gone or ledger.cuts_of(act.id) for act in left)
        if is_out and author not in ledger.links.roots:
            found.append({"node_id": author.hex(), "name": label(author)})
    return found


async def touched(context: Context, entries: Sequence[int]) -> Impact:
    """Of entries, by local number: whose they are, and on which Worknodes."""
    replica, label = context.node.replica, context.labels()
    by: dict[NodeKey, int] = {}
    nodes: dict[WorknodeId, None] = {}
    for at, n in enumerate(entries):
        by[replica.table.authors[n]] = by.get(replica.table.authors[n], 0) + 1
        data = data_of(replica.held.read(n))
        nodes.update(dict.fromkeys(data.nodes if data is not None else ()))
        if at % _TURN_ENTRIES == _TURN_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
    shown = [worknode_id for worknode_id in nodes if replica.store.exists(worknode_id)]
    return {
        "entries": sum(by.values()),
        "authors": [
            {"node_id": author.hex(), "name": label(author), "entries": count}
            for author, count in by.items()
        ],
        "worknodes": len(shown),
        "named": [worknode_ref(replica, worknode_id) for worknode_id in shown[:NAMED_MAX]],
    }
