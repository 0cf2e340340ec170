"""Operations on the mesh and this node: status, sync, peers, invite, down."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from typing import Any, Final, NotRequired, TypedDict

import trio

from capability.entry import LANE_DATA
from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.limits import NEVER_MS
from capability.ticket import decode_ticket
from crdt.codec import decode
from mesh.core.addresses import text_of
from mesh.core.errors import Conflict, NotFound, Precondition, UsageError
from mesh.core.inputs import Address
from mesh.core.relays import read_relays, without_tokens
from mesh.core.workers import is_job_session
from mesh.features.access.reading import origin_path, restricted, subtrees_read_by
from mesh.features.access.reusable_tickets import (
    TicketView,
    other_admitters,
    ticket_views,
    unreached,
)
from mesh.features.access.rights import ExpiringGrant, expiring_grants
from mesh.features.agents.principals import member_refs
from mesh.features.agents.registry import local_agent
from mesh.features.cluster.parting import leave_shared_swarms
from mesh.features.cluster.restriction import encrypt_mesh, restricts
from mesh.features.index.service import index_of, ready_index
from mesh.features.monitoring.disk import DiskUsage, disk
from mesh.features.monitoring.node_status import NodeStatus, PeerStatus, node_status
from mesh.features.monitoring.peer_down import down_peers, resolve_writes
from mesh.features.policy.protected_effects import require_may_invite
from mesh.features.pruning import conversion
from mesh.features.pruning.status import PruningStatus, pruning_status
from mesh.features.reporting.problems.majorities import MajorityView, majority_views
from mesh.features.reporting.problems.undone_writes import undone_writes
from mesh.features.tasks.managing.unattended import warn_of_lesser_role
from mesh.gossip.messages import read_address
from mesh.node.invitations import issue_ticket, member_addresses
from mesh.operations.args import (
    DownArgs,
    ForgetArgs,
    InviteArgs,
    NetworkArgs,
    PeersArgs,
    StatusArgs,
    SyncArgs,
)
from mesh.operations.context import Context
from mesh.operations.version import VERSION
from mesh.replica.authority.reusable import Reusable, Terms
from mesh.replica.transient import current_members, ephemeral_label, forget_write, lasting_members
from mesh.storage.worker_registry import registrations
from mesh.worknode.lookup.names import WorknodeRef, path_of, reference
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import iso, parse_duration
from mesh.worknode.system.node_profile import MemberRef, is_restricted, own_scope
from mesh.worknode.system.roles import role_of

#: How often `sync --wait` checks whether the digests agree.
SYNC_POLL_S: Final = 0.05
#: How long `peers` waits for its comparisons. A guess: two round trips between continents.
_COMPARE_S_MAX: Final = 0.5

#: Maximum number of orphaned Worknodes listed in the status; `list --astray` shows all.
_ORPHANS_LISTED_MAX: Final = 3


class Orphans(TypedDict):
    """The number of items that were added under an archived parent, and the first few."""

    count: int
    worknodes: list[WorknodeRef]


class StatusResult(NodeStatus):
    """The result of `mesh status`: the node's peers, sync state, version and disk usage."""

    version: str
    region: str
    unsent: int
    duplicates: int
    astray: Orphans
    home: str
    #: Nodes of the first release omit it.
    free_bytes: NotRequired[int]
    disk: DiskUsage
    expiring: list[ExpiringGrant]
    tickets: list[TicketView]
    pruning: PruningStatus | None
    majorities: NotRequired[list[MajorityView]]
    #: The file with the recovery code, while it is in the home and another member could use it.
    recovery_code_file: NotRequired[str | None]
    #: The subtrees that this node reads; `/` if it reads everything.
    reads: NotRequired[list[str]]
    #: Late plain entries, which reach restricted members once the keeper has encrypted them.
    unencrypted: NotRequired[int]


class SyncResult(TypedDict):
    """The result of `mesh sync`: the connected peers, and whether all match this node's data."""

    in_sync: bool
    peers: list[PeerStatus]


class InviteResult(TypedDict):
    """
    The result of `mesh invite`.

    `ticket` is the first of `tickets`. A reusable one has an `id`, and `admitters`: the other
    members that have confirmed its record and may delegate its rights.
    """

    ticket: str
    tickets: list[str]
    expires_at: str
    role: str
    addresses: list[str]
    #: The subtree that the member reads; `/` if it reads everything.
    reads: list[str]
    #: The items above that subtree, whose own fields and plans it reads too.
    ancestors: list[str]
    #: Whether this invitation has encrypted the mesh.
    converted: bool
    #: When the membership ends, if it does.
    member_until: NotRequired[str]
    id: NotRequired[str]
    admitters: NotRequired[list[MemberRef]]


class ForgetResult(PeerStatus):
    """The peer that `mesh forget` removed from the peer list, and whether on all nodes."""

    everywhere: bool


class NetworkResult(TypedDict):
    """The addresses that the node advertises after a change of its network settings."""

    advertised: list[str]


class DownResult(TypedDict):
    """The result of `mesh down`: the id of the node asked to stop, and whether it was running."""

    node_id: str
    was_running: bool


def status_of(context: Context) -> NodeStatus:
    """Return the node's status report, with the network details blanked if it is not running."""
    report = _with_reads(context, node_status(context.node))
    if not context.is_running:
        report.update({"running": False, "listen": [], "peers": [], "mdns": "off"})
        report["clock"]["skew_ms"] = None
    return report


def _with_reads(context: Context, report: NodeStatus) -> NodeStatus:
    for peer in report["peers"]:
        peer["reads"] = subtrees_read_by(context, NodeKey(bytes.fromhex(peer["node_id"])))
    return report


async def status(context: Context, _: StatusArgs) -> StatusResult:
    home = context.node.home.path
    return {
        **status_of(context),
        "version": VERSION,
        "region": context.node.beats.region,
        "unsent": unsent(context),
        "duplicates": await _duplicates(context),
        "astray": _orphans(context),
        "home": str(home),
        "free_bytes": shutil.disk_usage(home).free,
        "disk": await disk(context.node),
        "expiring": expiring_grants(context),
        "tickets": ticket_views(context),
        "pruning": pruning_status(context),
        "majorities": majority_views(context),
        "recovery_code_file": _recovery_code_file(context),
        "reads": subtrees_read_by(context, context.node.node_key),
        "unencrypted": conversion.unencrypted(context.node.replica),
    }


def _recovery_code_file(context: Context) -> str | None:
    node = context.node
    path = node.home.recovery_code_path
    is_needed = path.exists() and len(lasting_members(node.replica.entry_store)) > 1
    return str(path) if is_needed else None


async def _duplicates(context: Context) -> int:
    """Count the tasks that ran more than once; too few while the search index is being built."""
    return (await ready_index(context.node, held=False) or index_of(context.node)).duplicates()


def unsent(context: Context) -> int:
    """Count this node's own log entries not yet sent to any peer; 0 if it is the only member."""
    replica = context.node.replica
    if len(replica.entry_store.ledger.members()) < 2:
        return 0
    own = replica.port.own_heads(replica.author)
    encoded = replica.entry_store.reader.meta("sent")
    sent_heads: Any = decode(encoded, size_max=len(encoded)) if encoded else (0, 0)
    return sum(max(0, head - sent) for head, sent in zip(own, sent_heads, strict=True))


def _orphans(context: Context) -> Orphans:
    """Count the items added under an already archived parent, and list the first few."""
    replica = context.node.replica
    orphans = context.node.astray.find()
    listed = [reference(replica, worknode_id) for worknode_id in orphans[:_ORPHANS_LISTED_MAX]]
    return {"count": len(orphans), "worknodes": listed}


async def peers(context: Context, _: PeersArgs) -> list[PeerStatus]:
    """List the peers. Any write outdates the last comparison with them, so compare again."""
    if context.is_running and not all(peer["in_sync"] for peer in _connected(context)):
        with trio.move_on_after(_COMPARE_S_MAX):
            await context.node.sync_now()
            while not _is_in_sync(_connected(context)):  # noqa: ASYNC110 - no event tells of it
                await trio.sleep(SYNC_POLL_S)
    statuses = _with_reads(context, node_status(context.node))["peers"]
    if not context.is_running:
        for peer in statuses:
            peer.update({"state": "unknown", "rtt_ms": None, "in_sync": None, "last_heard_s": None})
    return statuses


async def forget(context: Context, args: ForgetArgs) -> ForgetResult:
    name = args["peer"]
    known = await peers(context, {})
    unlisted = _unlisted(context, {peer["node_id"] for peer in known})
    # A member that announces no address is listed only while it is heard.
    down = {problem.subject for problem in down_peers(context.node)}
    known += [peer for peer in unlisted if args["everywhere"] or peer["node_id"] in down]
    matches = [peer for peer in known if peer["name"] == name]
    matches = matches or [
        peer for peer in known if searchable(peer["name"] or "") == searchable(name)
    ]
    matches = matches or [peer for peer in known if peer["node_id"].startswith(name.lower())]
    if not matches:
        raise NotFound(
            f"no peer is named {name!r:.80}",
            hint="`mesh peers` lists the peers; to remove a saved note instead, use `mesh archive`",
        )
    if len(matches) > 1:
        ids = ", ".join(peer["node_id"][:8] for peer in matches)
        raise Conflict(f"{len(matches)} peers are named {name!r:.80}", hint=f"use its id: {ids}")
    (peer,) = matches
    if peer["state"] == "connected":
        raise Precondition(
            f"cannot forget the peer {name!r:.80}: it is still connected",
            hint="stop it first: run `mesh down` on that machine",
        )
    key = NodeKey(bytes.fromhex(peer["node_id"]))
    if args["everywhere"]:
        await context.submit([forget_write(context.node.replica, key)])
    await context.node.forget(key)
    # A forgotten peer no longer needs an alert that it is down.
    if writes := resolve_writes(context.node.replica, peer["node_id"]):
        await context.submit(writes)
    return {**peer, "everywhere": args["everywhere"]}


def _unlisted(context: Context, listed: set[str]) -> list[PeerStatus]:
    """
    Return placeholder peer statuses for mesh members that are not in this node's peer list.

    Other nodes may still list them, so they can be named in `mesh forget --everywhere`. So can a
    swarm's host that has left or was revoked, since a change of the hosts may need that.
    """
    node = context.node
    authors = [row.author for row in node.replica.port.rows(LANE_DATA)]
    hosts = (key for it in node.tasks.settings.named_hosts().values() for key in it.among(authors))
    label = context.labels()
    return [
        {
            "node_id": key.hex(),
            "name": label(key),
            "address": None,
            "state": "unknown",
            "region": None,
            "rtt_ms": None,
            "in_sync": None,
            "last_heard_s": None,
        }
        for key in sorted({*current_members(node.replica, ()), *hosts})
        if key != node.node_key and key.hex() not in listed
    ]


async def sync(context: Context, args: SyncArgs) -> SyncResult:
    if not context.is_running:
        raise Precondition(
            "the node is not running, so it cannot sync with peers", hint="start it: mesh up"
        )
    await context.node.seal()
    await context.node.sync_now()
    if args["wait"]:
        with trio.move_on_after(args["timeout"]):
            while not _is_in_sync(peers := _connected(context)):
                await context.emit({"peers": len(peers), "in_sync": _count_in_sync(peers)})
                await trio.sleep(SYNC_POLL_S)
    for found in undone_writes(context):
        context.warn(f"{found.wait['message']}; {found.wait['hint']}")
    peers = _connected(context)
    return {"in_sync": _is_in_sync(peers), "peers": peers}


def _connected(context: Context) -> list[PeerStatus]:
    return [peer for peer in status_of(context)["peers"] if peer["state"] == "connected"]


def _count_in_sync(peers: list[PeerStatus]) -> int:
    return sum(1 for peer in peers if peer["in_sync"])


def _is_in_sync(peers: list[PeerStatus]) -> bool:
    """Whether at least one peer is connected, and all connected peers match this node's data."""
    return bool(peers) and _count_in_sync(peers) == len(peers)


def _end_ms(context: Context, option: str, duration: str) -> int:
    if (seconds := parse_duration(duration)) == 0:
        raise UsageError(
            f"{option} is 0, so the ticket would expire immediately",
            hint=f"use a longer time, such as --{option} 1h",
        )
    return min(NEVER_MS, context.node.now().wall_ms + 1_000 * seconds)


def invited_subtree(context: Context, name: str | None) -> WorknodeId:
    """Return the subtree of a ticket. A node that has only one subtree invites to that."""
    node = context.node
    replica = node.replica
    if name is not None or not is_restricted(replica.store, node.node_key):
        return context.subtree(name)
    under = own_scope(replica.store, node.node_key)
    context.warn(f"the ticket is for this node's own subtree, {path_of(replica, under)}")
    return under


def _ends_ms(context: Context, args: InviteArgs) -> tuple[int, int]:
    """Return when the ticket expires, and when the membership does."""
    until_ms = NEVER_MS if args["lasts"] is None else _end_ms(context, "lasts", args["lasts"])
    return min(until_ms, _end_ms(context, "ttl", args["ttl"])), until_ms


async def invite(context: Context, args: InviteArgs) -> InviteResult:
    require_may_invite(context)
    node = context.node
    replica = node.replica
    under = invited_subtree(context, args["under"])
    exp_ms, until_ms = _ends_ms(context, args)
    role = role_of(replica.store, args["role"])
    is_reusable = args["reusable"]
    if is_reusable and args["uses"] != 1:
        raise UsageError(
            f"--uses {args['uses']} cannot limit a reusable ticket, which admits any number",
            hint="omit --uses or --reusable",
        )
    addresses = () if args["no_address"] else _addresses(context)
    label = ephemeral_label(role.name) if args["ephemeral"] else role.name
    perms, caveats = role.perms, role.caveats
    reads = ["/"]
    is_converted = False
    if restricts(context, under, wants_all=args["reads_all"]):
        perms, caveats = restricted(perms, caveats)
        above = (replica.store.root, *origin_path(replica.store, under))
        reads = [path_of(replica, item) for item in above]
        if is_converted := await encrypt_mesh(context):
            # That may have taken minutes.
            exp_ms, until_ms = _ends_ms(context, args)
    terms = Terms((under,), perms, label, exp_ms, until_ms, caveats)
    tickets = [
        await issue_ticket(node, terms, addresses, is_reusable=is_reusable)
        for _ in range(args["uses"])
    ]
    # The remedy would make a coordinator of everyone who gets hold of the ticket.
    if not is_reusable:
        warn_of_lesser_role(context, role, under)
    result: InviteResult = {
        "ticket": tickets[0],
        "tickets": tickets,
        "expires_at": iso(exp_ms),
        "role": role.name,
        "addresses": [without_tokens(text_of(address)) for address in addresses],
        "reads": reads[-1:],
        "ancestors": reads[:-1],
        "converted": is_converted,
    }
    return await _with_record(context, result)


async def _with_record(context: Context, result: InviteResult) -> InviteResult:
    """Add what the grant of the ticket says."""
    node = context.node
    grant = decode_ticket(result["ticket"]).grant
    act = node.replica.entry_store.ledger.links.acts[grant]
    # The inviter's own grant may end earlier.
    if act.grant is not None and act.grant.exp_ms < NEVER_MS:
        result["member_until"] = iso(act.grant.exp_ms)
    if record := Reusable.of(act):
        others = other_admitters(node, [record])
        result["id"] = grant.hex()
        result["admitters"] = member_refs(context, others - await unreached(node, others))
    return result


def _addresses(context: Context) -> list[Address]:
    if not context.is_running:
        raise Precondition(
            "the node is not running, so it has no address to put in a ticket",
            hint="start it (`mesh up`), or issue a ticket without addresses: --no-address",
        )
    addresses = member_addresses(context.node)
    if not addresses:
        raise Precondition(
            "this node advertises no address to put in a ticket",
            hint="invite from another member, or use --no-address and have the new node join "
            "with --peer",
        )
    return addresses


async def network(context: Context, args: NetworkArgs) -> NetworkResult:
    if not context.is_running:
        raise Precondition("the node is not running", hint="start it: mesh up")
    peers = _checked(args["peers"])
    advertise = _checked(args["advertise"])
    try:
        relays = None if args["relays"] is None else read_relays(args["relays"])
    except ValueError as error:
        raise UsageError(str(error), hint="correct the argument relays") from None
    await context.node.change_network(peers=peers, advertise=advertise, relays=relays)
    return {"advertised": [text_of(address) for address in context.node.advertised]}


def _checked(pairs: Sequence[tuple[str, Any]] | None) -> list[Address] | None:
    try:
        return None if pairs is None else [read_address(pair) for pair in pairs]
    except FormError as error:
        raise UsageError(str(error), hint="pass pairs of a host and a port") from None


async def down(context: Context, _: DownArgs) -> DownResult:
    if not context.is_running:
        return {"node_id": context.node.node_key.hex(), "was_running": False}
    node = context.node
    claims = node.tasks.claims_of(node.node_key).values() if registrations(node.home.path) else ()
    if running := sum(is_job_session(local_agent(node, it.session).session) for it in claims):
        context.warn(
            f"agents are still running on this machine, on {running} of its tasks; only those "
            "with a hard budget stop without the node. To stop all: mesh up; mesh pause / --now"
        )
    await leave_shared_swarms(context)
    context.stop()
    return {"node_id": context.node.node_key.hex(), "was_running": True}
