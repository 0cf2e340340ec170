"""
Diagnosis of a node's status, with a cause and a remedy for each problem.

`status` and `doctor` share these findings. Each names the node that it concerns; if the data cannot
show which of two nodes is at fault, it blames neither.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cli.output import reach
from cli.output.render import one_line, peer_name
from mesh.core.clock_blame import Blame, blame_clocks
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.local_network import local_network_problem
from mesh.core.relays import WEB
from mesh.core.status_texts import (
    CLOSED_BY_PEER,
    COPY_RUNS_THERE,
    DIVERGED,
    KEY_REMEDY,
    LOG_ENDED,
    NOT_A_MEMBER_CODE,
    RECOVERING,
    TICKET_REUSED,
)

if TYPE_CHECKING:
    from mesh.features.monitoring.node_status import PeerStatus

#: The remedy for a key that can no longer write.
REKEY: Final = (
    "stop every other copy of this home, ask a member for `mesh invite`, then: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
#: The remedy for a revoked node.
REVOKED: Final = (
    "if that is a mistake, ask a member for `mesh invite`, then: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
#: The remedy for another node's fork. Stopping one copy is not enough: neither branch is valid.
_FORKED: Final = (
    "tell its operator to stop both copies; `mesh doctor` on each explains how to get a new key"
)
_IF_PEERS_GONE: Final = (
    "if they never return: mesh down, mesh doctor --repair --accept-absent (--alone if none is "
    "left), mesh up"
)
#: Members named in one finding.
_NAMED_MAX: Final = 3


class Finding(NamedTuple):
    """The result of one `mesh doctor` check: whether it passed, what was seen, and the remedy."""

    check: str
    ok: bool
    found: str
    remedy: str = ""


def as_data(findings: Iterable[Finding]) -> list[dict[str, Any]]:
    return [
        {"check": name, "ok": ok, "found": found, "remedy": None if ok else remedy}
        for name, ok, found, remedy in findings
    ]


def as_text(findings: Iterable[Finding]) -> str:
    lines = []
    for name, ok, found, remedy in findings:
        lines.append(f"{'ok ' if ok else 'BAD'}  {name:<9} {one_line(found)}")
        if not ok:
            lines.append(f"     {'':<9} → {remedy}")
    return "\n".join(lines)


def check_node(status: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield `mesh doctor` results on this node's log, disk, membership and signing key."""
    blocked = status.get("blocked") or ""
    remedy = "stop every other copy of this home, mesh down, then mesh doctor --repair and mesh up"
    if (key_wait := status.get("key_wait")) and blocked in {"", key_wait}:
        blocked, remedy = key_wait, KEY_REMEDY
    elif blocked.startswith(RECOVERING):
        remedy = f"start them (mesh up --peer); {_IF_PEERS_GONE}"
    elif blocked.startswith((DIVERGED, LOG_ENDED)):
        remedy = REKEY
    yield Finding(
        "log", not blocked, blocked or "this node's log matches its peers' copies", remedy
    )
    writing = status.get("writing", "ok")
    yield Finding(
        "disk",
        writing == "ok",
        f"writing: {writing}",
        "free space, or repair the disk; writing resumes automatically",
    )
    if (orphans := status.get("astray") or {"count": 0})["count"]:
        named = ", ".join(f"{one_line(w['title'])} ({w['short']})" for w in orphans["worknodes"])
        more = orphans["count"] - len(orphans["worknodes"])
        if more > 0:
            named += f" and {more} more"
        yield Finding(
            "astray",
            False,
            f"added to a folder that had been archived: {named}",
            "restore one with mesh move ID --under ITEM, or discard it with mesh archive ID; list "
            "all: mesh list --astray",
        )
    if revoked := status.get("revoked"):
        yield Finding("member", False, revoked, REVOKED)
    elif status.get("member") is False:
        yield Finding(
            "member",
            False,
            "no member has admitted this node yet",
            "start the node that invited it, or name another member: mesh up --peer",
        )
    yield from _check_pending(status)
    retired = _retired(status)
    for fork in status.get("forks") or ():
        is_own = fork["node_id"] == status["node_id"]
        remedy = REKEY if is_own else _FORKED
        # The fork proof is permanent, but a rekeyed home never reconnects with its old key.
        is_retired = fork["node_id"] in retired
        found = _describe_fork(fork) + ("; that key is not connected" if is_retired else "")
        yield Finding("forks", is_retired, found, remedy)
    if status.get("forks") and status.get("undecided"):
        # Without a fork, the missing creation is simply still in transit.
        waiting = count(status["undecided"], "operation waits", "operations wait")
        yield Finding(
            "births",
            False,
            f"{waiting} for an item whose creation is invalid or missing",
            "it may be in a forked log; its author rewrites it after getting a new key",
        )
    yield from _check_keys(status)


def _check_pending(status: Mapping[str, Any]) -> Iterator[Finding]:
    """
    Yield `mesh doctor` results on log entries that are missing or cannot be applied yet.

    A new node gets the log after the current state, and entries with a future timestamp must wait.
    """
    if (source := status.get("lent_by")) and status["running"]:
        known = (peer for peer in status["peers"] or () if peer["node_id"] == source)
        peer = next(known, {"node_id": source, "name": "", "state": "unknown"})
        yield Finding(
            "lent",
            peer["state"] == "connected",
            f"the mesh's log has not yet arrived from {peer_name(peer)}: until then this node has "
            "no history, cannot be backed up and cannot bootstrap others",
            "start that node; if it never returns, `mesh export` saves what is here",
        )
    if status.get("parked"):
        yield Finding(
            "parked",
            False,
            f"{count(status['parked'], 'entry', 'entries')} with a future timestamp",
            "check the clocks of this machine and of the authors; the entries apply when due",
        )


def _retired(status: Mapping[str, Any]) -> set[str]:
    """
    Return the ids of disconnected peers whose log has forked.

    The only remedy is a new key, so such a peer has presumably rejoined under a new id.
    """
    connected = {peer["node_id"] for peer in status["peers"] or () if peer["state"] == "connected"}
    forked = {fork["node_id"] for fork in status.get("forks") or ()}
    return forked - connected - {status["node_id"]}


def _check_keys(status: Mapping[str, Any]) -> Iterator[Finding]:
    """
    Yield `mesh doctor` results on problems tied to this node's signing key.

    One is that its writes have timestamps far in the future. The other follows a key replacement:
    the old key's writes that became invalid must be repeated under the new key, and some still wait
    for a sync with peers.
    """
    ahead_ms = (status["clock"] or {}).get("ahead_ms", 0)
    if ahead_ms > SKEW_MS_MAX and not status.get("revoked"):
        found = (
            f"this log's timestamps are {ahead_ms // 1000} s in the future: this clock is behind, "
            "or it was ahead earlier, and peers therefore defer this node's writes"
        )
        remedy = f"set the clock and wait; only if that would take hours: {REKEY}"
        yield Finding("stamps", False, found, remedy)
    stranded = status.get("stranded") or {"entries": 0, "waits_for": []}
    if stranded["entries"]:
        names = ", ".join(stranded["waits_for"][:_NAMED_MAX]) or "a member"
        entries = count(stranded["entries"], "entry", "entries")
        yield Finding(
            "old key",
            False,
            f"{entries} of the old key cannot be rewritten before a sync with {names}",
            f"start those members; {_IF_PEERS_GONE}",
        )


def _describe_fork(fork: dict[str, Any]) -> str:
    if fork.get("is_ticket"):
        return TICKET_REUSED
    # The new key keeps the old name, so the id is shown too.
    who = peer_name({**fork, "address": ""})
    invalid = count(fork["void"], "entry is", "entries are")
    return (
        f"two machines have written as {who}, from a copied home or a stolen key: {invalid} invalid"
    )


def count(number: int, singular: str, plural: str) -> str:
    """Return *number* with the singular or plural noun."""
    return f"{number} {singular if number == 1 else plural}"


def lacking_majorities(status: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a finding for each swarm whose work stops here, since too few hosts are in reach."""
    for view in status.get("majorities") or ():
        if view["stops_work"]:
            found = f"without the majority, this node starts no task of {one_line(view['path'])}"
            yield Finding("majority", False, found, "for the remedy: mesh health")


def check_network(status: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield diagnostic results on majorities, clock skew, peer connections and addresses."""
    yield from lacking_majorities(status)
    found = clock(status)
    if found is not None:
        yield found
    for peer in missing_peers(status):
        where = peer["address"] or "(no address)"
        who = f"{peer_name(peer)} at {where}{absence_reason(peer)}"
        if is_refused(peer):
            yield Finding("peer", False, who, refusal_remedy(status, [peer]))
        else:
            yield Finding("peer", True, f"away: {who}. {_IF_AWAY} {peer['node_id'][:8]}")
    connected = sum(peer["state"] == "connected" for peer in status["peers"])
    if connected and not missing_peers(status):
        indirect = sum(bool(peer.get("through")) for peer in status["peers"])
        others = f", {indirect} heard through others" if indirect else ""
        yield Finding("peers", True, f"{connected} connected{others}")
    yield from check_addresses(status)
    yield from check_local_network(status)
    for tunnel in status.get("tunnels") or ():
        if not tunnel["problem"]:
            verb = "waiting at" if tunnel["host"].startswith(WEB) else "logged in to"
            yield Finding("tunnel", True, f"{verb} {tunnel['host']}")
    if why := reach.why_unreachable(status):
        # Peers that are switched off look the same.
        yield Finding("network", True, f"{why[0]}; {why[1]}")


def check_local_network(
    status: Mapping[str, Any], platform: str = sys.platform
) -> Iterator[Finding]:
    if problem := local_network_problem(status, platform):
        yield Finding("network", True, problem)


_RUN_DOCTOR_THERE: Final = "run mesh doctor on that machine"
_IF_NO_MEMBER: Final = (
    "this node needs a new ticket: ask a member for `mesh invite`, then: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
_IF_AWAY: Final = (
    "If it is running, check the firewall or try another address with mesh up --peer; if it is "
    "permanently gone: mesh forget"
)
_IF_ASKED: Final = (
    "check that a member of this mesh listens there, or forget it: mesh down, mesh up --reset"
)
_IF_FROM_TICKET: Final = (
    "start a member, or name another address or a relay: mesh up --peer, or --relay"
)


def missing_peers(status: Mapping[str, Any]) -> list[PeerStatus]:
    """
    Return the known peers that should be connected but are not.

    Omitted are peers that are heard through others, those that have presumably rejoined under a new
    key and id, and those disconnected by a problem of this node itself.
    """
    blocked = status.get("blocked") or None
    retired = _retired(status)
    is_revoked = bool(status.get("revoked"))
    return [
        peer
        for peer in status["peers"]
        if peer["state"] not in {"connected", "spare"}
        and (not peer.get("through") or is_refused(peer))
        and peer["node_id"] not in retired
        and (blocked is None or peer.get("last_error") != blocked)
        # Every peer refuses a revoked node for the same reason, which is reported once.
        and not (is_revoked and peer.get("refused"))
    ]


def absence_reason(peer: PeerStatus) -> str:
    """Return why a peer is disconnected, as a suffix for its name; quoted if the peer sent it."""
    reason = peer.get("last_error") or ""
    if reason.startswith(CLOSED_BY_PEER):
        return f' says: "{reason.removeprefix(CLOSED_BY_PEER)}"'
    return f": {reason}" if reason else ""


def is_refused(peer: PeerStatus) -> bool:
    """Whether a peer is disconnected because one side refused the other, not because it is off."""
    return bool(peer.get("refused"))


def refusal_remedy(status: Mapping[str, Any], peers: list[PeerStatus]) -> str:
    """Return the next step after a refusal between this node and *peers*."""
    last_codes = {goodbye["node_id"]: goodbye["code"] for goodbye in status.get("goodbyes") or ()}
    if any(last_codes.get(peer["node_id"]) == NOT_A_MEMBER_CODE for peer in peers):
        return _IF_NO_MEMBER
    return _RUN_DOCTOR_THERE


def check_addresses(status: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield diagnostic results on unreachable peer addresses and failed mDNS discovery."""
    for cause, remedy in reach.tunnel_problems(status):
        yield Finding("tunnel", False, cause, remedy)
    # Addresses from a ticket or mDNS matter only until the first member is reached, because members
    # advertise their own. A stranger found by mDNS is not a problem.
    has_met_a_member = bool(status["peers"])
    for dial in status.get("dials") or ():
        if dial["last_error"] == COPY_RUNS_THERE:
            yield Finding(
                "copy", False, f"{dial['address']}: {COPY_RUNS_THERE}", "stop one of the two"
            )
            continue
        is_asked = dial.get("asked", True)
        if dial["last_error"] and not dial.get("node_id") and (is_asked or not has_met_a_member):
            remedy = _IF_ASKED if is_asked else _IF_FROM_TICKET
            yield Finding("address", False, f"{dial['address']}: {dial['last_error']}", remedy)
    mdns = status.get("mdns")
    if mdns not in {None, "ok", "off"}:
        yield Finding(
            "mdns",
            False,
            f"members on this network cannot be discovered: {mdns}",
            "name one (mesh up --peer), or turn discovery off (mesh down, mesh up --no-mdns)",
        )


#: Below this, the disk is nearly full. An estimate of one day in a busy mesh.
FREE_BYTES_MIN: Final = 64 * 1024 * 1024


def space(home: object, free_bytes: int) -> Finding:
    """Check that the disk of the node's home has enough free space."""
    found = f"{free_bytes // 2**20} MiB are free on the disk of {home}"
    return Finding("space", free_bytes >= FREE_BYTES_MIN, found, "free space, or writes will fail")


def move_code(path: str) -> str:
    """Say that the recovery code is still in the home."""
    return f"move {path} off this machine, or the recovery code is lost with it"


def clock(status: Mapping[str, Any]) -> Finding | None:
    """Check this machine's clock against those of connected peers; None without measurements."""
    peers = [peer for peer in status["peers"] or () if peer.get("skew_ms") is not None]
    skew = (status["clock"] or {}).get("skew_ms")
    if skew is None or not peers:
        return None
    measured = f"{skew:+d} ms relative to its peers"
    blame, skews_ms = blame_clocks({at: peer["skew_ms"] for at, peer in enumerate(peers)})
    remedy = f"set the clock ({'chronyc tracking' if sys.platform == 'linux' else 'sntp'})"
    if blame is Blame.NOBODY:
        return Finding("clock", True, measured)
    if blame is Blame.OWN:
        direction = "behind" if min(skews_ms.values()) > 0 else "ahead, so peers defer its writes"
        return Finding("clock", False, f"{measured}: this clock is {direction}", remedy)
    names = ", ".join(peer_name(peers[at]) for at in skews_ms)
    if blame is Blame.PEERS:
        return Finding("clock", False, f"the clock of {names} differs from all others", remedy)
    return Finding(
        "clock",
        False,
        f"{measured}: either this clock or that of {names} is wrong",
        f"check both (date -u), and {remedy}",
    )
