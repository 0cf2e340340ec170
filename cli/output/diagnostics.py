"""
What a status says that is wrong, each with its cause and its remedy; for `status` and `doctor`.

A finding names who it is about. Where the figures do not tell which of two is wrong, neither is
accused.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from cli.output.render import one_line, peer_name
from mesh.core.limits import SKEW_MS_MAX

#: How the sentences of a home that waits for its peers begin, and of logs that cannot go on.
RECOVERING: Final = "this home is being repaired"
PARTED: Final = "this home and its peers hold different entries"
ENDED: Final = "this node's own log has ended"
#: The way out for a key that cannot go on.
REKEY: Final = (
    "stop every other copy of this home, ask a member for `mesh invite`, then: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
#: For whoever was put out.
REVOKED: Final = (
    "if that is a mistake, ask a member for `mesh invite`, then: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
#: What the others can do: to stop one copy is not enough, since neither branch counts.
_FORKED: Final = (
    "tell whoever runs it: stop both, then `mesh doctor` on each says how it gets a key of its own"
)
_WITHOUT_THEM: Final = (
    "if they never return: mesh down, mesh doctor --repair --accept-absent (--alone if none is "
    "left), mesh up"
)
#: Members that a finding names.
_NAMED_MAX: Final = 3


class Finding(NamedTuple):
    """One check: whether all is well, what was seen, and what to do if it is not."""

    check: str
    ok: bool
    found: str
    remedy: str = ""


def of_node(status: dict[str, Any]) -> Iterator[Finding]:
    """What concerns this node and what it holds."""
    blocked = status.get("blocked") or ""
    remedy = "stop every other copy of this home, mesh down, then mesh doctor --repair and mesh up"
    if blocked.startswith(RECOVERING):
        remedy = f"start them (mesh up --peer); {_WITHOUT_THEM}"
    elif blocked.startswith((PARTED, ENDED)):
        remedy = REKEY
    yield Finding("log", not blocked, blocked or "own log agrees with what peers hold", remedy)
    writing = status.get("writing", "ok")
    yield Finding(
        "disk",
        writing == "ok",
        f"writing: {writing}",
        "free space, or repair the disk; writing goes on by itself",
    )
    if (astray := status.get("astray") or {"count": 0})["count"]:
        named = ", ".join(f"{one_line(w['title'])} ({w['short']})" for w in astray["worknodes"])
        more = astray["count"] - len(astray["worknodes"])
        yield Finding(
            "astray",
            False,
            f"came into a folder that had been archived: {named}{f' and {more} more' * (more > 0)}",
            "mesh move ID --under NODE brings one back, mesh archive ID lets it go; "
            "all: mesh list --astray",
        )
    if revoked := status.get("revoked"):
        yield Finding("member", False, revoked, REVOKED)
    elif status.get("member") is False:
        yield Finding(
            "member",
            False,
            "no member has let this node in yet",
            "start the node that invited it, or name another member: mesh up --peer",
        )
    yield from _of_waiting(status)
    retired = _retired(status)
    for fork in status.get("forks") or ():
        is_own = fork["node_id"] == status["node_id"]
        remedy = REKEY if is_own else _FORKED
        # The proof stays for ever, and a home that has a new key does not come back with the old.
        is_over = fork["node_id"] in retired
        found = _of_fork(fork) + ("; that key is not connected" if is_over else "")
        yield Finding("forks", is_over, found, remedy)
    if status.get("forks") and status.get("undecided"):
        # Without a fork it is on its way.
        waiting = count(status["undecided"], "operation waits", "operations wait")
        yield Finding(
            "births",
            False,
            f"{waiting} for a Worknode whose creation does not count or is not here",
            "it may be in one of these logs: whose it is writes it again with a new key",
        )
    yield from _of_keys(status)


def _of_waiting(status: dict[str, Any]) -> Iterator[Finding]:
    """What is still to come, or to count, and will not by itself."""
    if (lender := status.get("lent_by")) and status["running"]:
        known = (peer for peer in status["peers"] or () if peer["node_id"] == lender)
        peer = next(known, {"node_id": lender, "name": "", "state": "unknown"})
        yield Finding(
            "lent",
            peer["state"] == "connected",
            f"the log of this mesh is still to come from {peer_name(peer)}: until then no history, "
            "no back-up, and nobody can have the tree from here",
            "start that node; if it never returns, `mesh export` saves what is here",
        )
    if status.get("parked"):
        yield Finding(
            "parked",
            False,
            f"{count(status['parked'], 'entry', 'entries')} stamped in the future",
            "look at the clocks of this machine and of their authors; they show in time",
        )


def _retired(status: dict[str, Any]) -> set[str]:
    """Keys of others that have forked and are not connected: old ones, or their homes say so."""
    connected = {peer["node_id"] for peer in status["peers"] or () if peer["state"] == "connected"}
    forked = {fork["node_id"] for fork in status.get("forks") or ()}
    return forked - connected - {status["node_id"]}


def _of_keys(status: dict[str, Any]) -> Iterator[Finding]:
    """What a new key is or was needed for."""
    ahead_ms = (status["clock"] or {}).get("ahead_ms", 0)
    if ahead_ms > SKEW_MS_MAX and not status.get("revoked"):
        found = f"this log's stamps are {ahead_ms // 1000} s in the future: others do not show it"
        yield Finding("stamps", False, found, f"set the clock, and wait; else {REKEY}")
    stranded = status.get("stranded") or {"entries": 0, "waits_for": []}
    if stranded["entries"]:
        names = ", ".join(stranded["waits_for"][:_NAMED_MAX]) or "a member"
        entries = count(stranded["entries"], "entry", "entries")
        yield Finding(
            "old key",
            False,
            f"{entries} of the old key wait until {names} can be compared with",
            f"start those members; {_WITHOUT_THEM}",
        )


def _of_fork(fork: dict[str, Any]) -> str:
    # A new key has the name of the old one.
    who = peer_name({**fork, "address": ""})
    void = count(fork["void"], "entry does", "entries do")
    return (
        f"two machines have written as {who}, one of them a copy of the other's home, or a thief: "
        f"{void} not count"
    )


def count(number: int, one: str, many: str) -> str:
    """The number with the word that it takes."""
    return f"{number} {one if number == 1 else many}"


def of_network(status: dict[str, Any]) -> Iterator[Finding]:
    """What concerns the peers and the way to them."""
    found = clock(status)
    if found is not None:
        yield found
    for peer in away(status):
        where = peer["address"] or "(no address)"
        who = f"{peer_name(peer)} at {where}{why_away(peer)}"
        if is_trouble(peer):
            yield Finding("peer", False, who, LOOK_THERE)
        else:
            yield Finding("peer", True, f"away: {who}. {_IF_AWAY} {peer['node_id'][:8]}")
    connected = sum(peer["state"] == "connected" for peer in status["peers"])
    if connected and not away(status):
        yield Finding("peers", True, f"{connected} connected")
    yield from of_addresses(status)


#: How the reason of a link begins that the other side has ended.
_SAID: Final = "closed by the peer: "
#: As `mesh.node.handshake` says it.
_COPY: Final = "a copy of this home runs there"
LOOK_THERE: Final = "look there: mesh doctor"
_IF_AWAY: Final = (
    "If it runs, a firewall may stand between: mesh up --peer names another way; "
    "if it is gone for good: mesh forget"
)


def away(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The peers to be missed: not connected, not retired, and not hung up on while blocked."""
    blocked, retired = status.get("blocked") or None, _retired(status)
    is_out = bool(status.get("revoked"))
    return [
        peer
        for peer in status["peers"]
        if peer["state"] not in {"connected", "spare"}
        and peer["node_id"] not in retired
        and (blocked is None or peer.get("last_error") != blocked)
        # Everybody refuses who was put out, and says the same.
        and not (is_out and peer.get("refused"))
    ]


def why_away(peer: dict[str, Any]) -> str:
    """The reason, to stand behind the peer's name; a peer says "this home" of its own."""
    reason = peer.get("last_error") or ""
    if reason.startswith(_SAID):
        return f' says: "{reason.removeprefix(_SAID)}"'
    return f": {reason}" if reason else ""


def is_trouble(peer: dict[str, Any]) -> bool:
    """Whether it answers and one side refuses the other; a closed laptop is nobody's trouble."""
    return bool(peer.get("refused"))


def of_addresses(status: dict[str, Any]) -> Iterator[Finding]:
    """Addresses behind which nobody was met, and the search in this network."""
    # What a ticket or mDNS has named is a way to the first member; members say themselves where
    # they are. A stranger whom mDNS has found is nobody's trouble.
    has_met = any(peer["state"] == "connected" for peer in status["peers"])
    for dial in status.get("dials") or ():
        if dial["last_error"] == _COPY:
            yield Finding("copy", False, f"{dial['address']}: {_COPY}", "stop one of the two")
            continue
        is_wanted = dial.get("asked", True) or not has_met
        if dial["last_error"] and not dial.get("node_id") and is_wanted:
            yield Finding(
                "address",
                False,
                f"{dial['address']}: {dial['last_error']}",
                "see that a member of this mesh listens there, or forget it: mesh up --reset",
            )
    mdns = status.get("mdns")
    if mdns not in {None, "ok", "off"}:
        yield Finding(
            "mdns",
            False,
            f"members in this network are not found by themselves: {mdns}",
            "name one (mesh up --peer), or do without (mesh up --no-mdns)",
        )


#: A disk with less is about to be full. A guess: a day of a busy mesh.
FREE_BYTES_MIN: Final = 64 * 1024 * 1024


def space(home: object, free_bytes: int) -> Finding:
    """Whether the home's disk has room."""
    found = f"{free_bytes // 2**20} MiB are free on the disk of {home}"
    return Finding("space", free_bytes >= FREE_BYTES_MIN, found, "free space: writing ends without")


def clock(status: dict[str, Any]) -> Finding | None:
    """What the clocks of the connected peers say of this one; None while nobody was asked."""
    peers = [peer for peer in status["peers"] or () if peer.get("skew_ms") is not None]
    skew = (status["clock"] or {}).get("skew_ms")
    if skew is None or not peers:
        return None
    measured = f"{skew:+d} ms against its peers"
    # A peer's clock less this one.
    behind = [peer for peer in peers if peer["skew_ms"] > SKEW_MS_MAX]
    ahead = [peer for peer in peers if peer["skew_ms"] < -SKEW_MS_MAX]
    off = behind + ahead
    set_it = f"set the clock ({'chronyc tracking' if sys.platform == 'linux' else 'sntp'})"
    if not off:
        return Finding("clock", True, measured)
    majority = max(behind, ahead, key=len)
    if len(peers) > 1 and len(majority) * 2 > len(peers):
        way = "behind" if majority is behind else "ahead, and peers keep its writes waiting"
        return Finding("clock", False, f"{measured}: this clock is {way}", set_it)
    names = ", ".join(peer_name(peer) for peer in off)
    if len(peers) > 1 and len(off) * 2 < len(peers):
        return Finding("clock", False, f"the clock of {names} differs from all others", set_it)
    return Finding(
        "clock",
        False,
        f"{measured}: this clock or that of {names} is wrong, two cannot tell which",
        f"look at both (date -u), and {set_it}",
    )
