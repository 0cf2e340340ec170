"""
Join keys: the keys in tickets. An inviter pins a key's use as soon as it learns of the use.

If two bearers use one ticket, they fork the join key's lane. Until the inviter has pinned the first
use, a second use can invalidate the first, so the new member is *provisional*.
"""

from __future__ import annotations

from capability.bodies import JOIN, PinRow
from capability.entry import LANE_AUTHORITY
from capability.forks import Pins, is_covered, is_effective
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey
from capability.links import Links
from crdt.classes import frozen

__all__ = ["JoinKeys"]


@frozen
class JoinKeys:
    """Queries about the keys in tickets, the *join keys*, and the nodes that joined with them."""

    links: Links
    pins: Pins
    lanes: dict[LaneKey, Lane]

    def pins_wanted(self, me: NodeKey) -> tuple[PinRow, ...]:
        """
        Return the tips of *me*'s join keys that *me* has not pinned yet.

        The pin keeps a reuse of the ticket from invalidating the admission. For a forked lane it
        names the branch that arrived first. Tips beyond the ticket's number of uses are omitted: a
        join key that keeps writing must not force its inviter to write. Cost: O(join keys + own
        pins).
        """
        rows = []
        for audience, grants in self.links.invited_by(me):
            lane = self.lanes.get((audience, LANE_AUTHORITY))
            if lane is None or not len(lane):
                continue
            uses = max((act.uses for act in grants if act.counts), default=0)
            statement = self.pins.by(me, (audience, LANE_AUTHORITY))
            if all(row.seq < uses and row.tip != lane.tip[1] for row in statement) and uses:
                rows.append(PinRow(audience, lane.tip, None))
        return tuple(rows)

    def is_join_key(self, key: NodeKey) -> bool:
        """Whether *key* is that of a ticket, and not a member's."""
        kinds = {granted.akind for _, granted in self.links.held_by(key)}
        return kinds == {JOIN} and key not in self.links.roots

    def invited_under(self, me: NodeKey, key: NodeKey) -> bytes:
        """
        Return the id of the grant under which *me* issued the ticket with this key.

        *me* needs it to pin the join. Grants that others issued to the same key are ignored.
        """
        grants = self.links.invitations(me, key)
        return next(act.header.leaf for act in grants if act.counts)

    def provisional(self, author: NodeKey) -> bool:
        """
        Whether *author* joined with a ticket whose use the inviter has not pinned yet.

        Until then, a second use of the ticket can invalidate the membership.
        """
        if author in self.links.roots:
            return False
        has_unconfirmed = False
        for act, _ in self.links.held_by(author):
            key = (act.header.author, LANE_AUTHORITY)
            confirmed = act.under is None or act.under.akind != JOIN
            confirmed = confirmed or is_covered(act, self.lanes[key], self.pins.of(key))
            if confirmed and act.counts:
                return False
            has_unconfirmed = has_unconfirmed or not confirmed
        return has_unconfirmed

    def confirmation(self, grant_id: bytes) -> bytes | None:
        """Return the id of the inviter's pin that confirms a grant issued with a ticket, if any."""
        act = self.links.acts.get(grant_id)
        if act is None or act.under is None or act.under.akind != JOIN:
            return None
        for statement in self.pins.of((act.header.author, LANE_AUTHORITY)):
            if (
                statement.tip == grant_id
                and statement.pin.counts
                and is_effective(statement.pin, act.under)
            ):
                return statement.pin.id
        return None
