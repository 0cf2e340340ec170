"""The expired runners whose grants and lanes a pruning drops."""

from __future__ import annotations

from collections.abc import Generator
from collections.abc import Set as AbstractSet

from capability.bodies import JOIN
from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import NodeKey
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from crdt.hlc import milliseconds
from mesh.replica.pruning.choice import Choice
from mesh.replica.transient import EPHEMERAL


def departures(
    ledger: Ledger, choice: Choice, writers: AbstractSet[NodeKey]
) -> Generator[None, None, tuple[set[NodeKey], set[bytes]]]:
    """
    Return the keys whose lanes go, and the ids of the authority entries that concern only them.

    Such a key belongs to an ephemeral machine or its ticket, and expired before the horizon. It is
    none of the *writers*, whose data entries stay, and it signed nothing that concerns other keys.
    """
    keys = set()
    authors = {author for author, _ in choice.floors.tips}
    for key in sorted(authors - writers):
        if has_expired(ledger, choice, key):
            keys.add(key)
        yield
    acts = [(act, _subjects(ledger, act)) for act in ledger.links.acts.values()]
    # A pin that was its lane's floor has outlasted the keys that it concerns.
    keys |= {
        key
        for act, subjects in acts
        if act.pin is not None and milliseconds(act.header.hlc) < choice.horizon_ms
        for key in subjects
        if not ledger.grants_held(key) and not ledger.links.is_root(key) and key not in authors
    }
    while True:
        count = len(keys)
        dropped = set()
        for act, subjects in acts:
            author = act.header.author
            # A lane that stays keeps its floor, and whatever follows.
            may_go = author in keys or act.header.seq < choice.floors.seq((author, LANE_AUTHORITY))
            if may_go and subjects and subjects <= keys:
                dropped.add(act.id)
            else:
                keys -= {author, act.grant.audience} if act.grant else {author}
            yield
        if len(keys) == count:
            return keys, dropped


def has_expired(ledger: Ledger, choice: Choice, key: NodeKey) -> bool:
    """Whether an ephemeral key expired before the horizon, with all its entries settled."""
    for number in (LANE_AUTHORITY, LANE_DATA):
        lane = ledger.lane(key, number)
        is_settled = lane is None or (
            lane.is_plain and len(lane) == choice.floors.seq((key, number))
        )
        if not is_settled:
            return False
    grants = [authority for _, authority in ledger.links.held_by(key)]
    links = (ledger.grant(link) for authority in grants for link in authority.chain[-2:])
    is_ephemeral = any(it and it.akind == JOIN and it.label.endswith(EPHEMERAL) for it in links)
    is_over = all(authority.exp_ms < choice.horizon_ms for authority in grants)
    return is_ephemeral and is_over and not ledger.links.is_root(key)


def _subjects(ledger: Ledger, act: AuthorityEntry) -> set[NodeKey]:
    """Return the keys that a grant, cut or pin concerns; none for an entry that always stays."""
    if act.grant is not None:
        return {act.grant.audience}
    if act.cut is not None:
        target = ledger.grant(act.cut.target)
        return set() if target is None else {target.audience, *act.rows}
    if act.pin is not None and act.rotate is None:
        return {row.author for row in act.pin.rows}
    return set()
