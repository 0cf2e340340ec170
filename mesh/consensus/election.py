"""
Leader election: terms, votes and election timeouts.

A candidate first runs a trial (PreVote), which voters that hear a leader reject. So a node that
returns from a partition, or has left the group, cannot disrupt it.

Source: Ongaro, Ousterhout, extended version, 2014, §5.2, §5.4.1, https://raft.github.io/raft.pdf;
    Ongaro: Consensus: Bridging Theory and Practice, 2014, §3.10, §4.2.3, §9.6.
"""

from __future__ import annotations

from random import Random
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define
from mesh.consensus.effects import RequestVote, SendMessage, Vote
from mesh.consensus.log import NO_KEY, Log

#: The leader's heartbeat interval. Source: etcd's default, a tenth of its election timeout.
BEAT_MS: Final = 100
#: The range from which each election timeout is drawn.
#: Source: §9.3 of the paper uses 150–300 ms on a quiet network and finds longer ones harmless.
#: Twice that tolerates three lost heartbeats, and still replaces a dead leader within 1.5 s.
ELECTION_MS_MIN: Final = 300
ELECTION_MS_MAX: Final = 600


@define
class Ballot:
    """The votes that this node has received in a Raft election or PreVote round."""

    is_pre_vote: bool
    votes: set[NodeKey]


class Election:
    """One node's term, vote and known leader."""

    __slots__ = (
        "_leader_contact_ms",
        "_log",
        "_own",
        "_rng",
        "ballot",
        "due_ms",
        "leader",
        "term",
        "vote",
    )

    def __init__(
        self, own: NodeKey, log: Log, rng: Random, *, term: int, vote: NodeKey, now_ms: int
    ) -> None:
        self._own = own
        self._log = log
        self._rng = rng
        self.term = term
        self.vote = vote
        self.leader: NodeKey | None = None
        self._leader_contact_ms = now_ms
        self.ballot: Ballot | None = None
        self.due_ms = 0
        self.reset_timeout(now_ms)

    def reset_timeout(self, now_ms: int) -> None:
        """Restart the Raft election timer with a new random timeout."""
        self.due_ms = now_ms + self._rng.randint(ELECTION_MS_MIN, ELECTION_MS_MAX)

    def step_down(self, term: int) -> None:
        """Become a Raft follower in *term*: forget the leader and, if the term is new, the vote."""
        if term > self.term:
            self.term = term
            self.vote = NO_KEY
        self.leader = None
        self.ballot = None

    def follow(self, leader: NodeKey, term: int, now_ms: int) -> None:
        """Accept *leader* as the Raft leader of *term*, and restart the election timer."""
        self.step_down(term)
        self.leader = leader
        self._leader_contact_ms = now_ms
        self.reset_timeout(now_ms)

    def campaign(
        self, now_ms: int, *, is_pre_vote: bool, is_transfer: bool = False
    ) -> list[SendMessage]:
        """Start a Raft election or PreVote round, and return the vote requests to send."""
        self.step_down(self.term if is_pre_vote else self.term + 1)
        self.ballot = Ballot(is_pre_vote, {self._own})
        if not is_pre_vote:
            self.vote = self._own
        self.reset_timeout(now_ms)
        log = self._log
        request = RequestVote(
            self.term + is_pre_vote, log.last, log.last_term, is_pre_vote, is_transfer
        )
        return [SendMessage(node, request) for node in log.voters if node != self._own]

    def on_request_vote(self, sender: NodeKey, request: RequestVote, now_ms: int) -> Vote:
        """Respond to a candidate."""
        if self._has_live_leader(now_ms) and not request.is_transfer:
            return Vote(self.term, False, request.is_pre_vote)
        if request.term > self.term and not request.is_pre_vote:
            self.step_down(request.term)
        has_vote = request.term > self.term or (
            request.term == self.term and self.vote in {NO_KEY, sender}
        )
        log = self._log
        is_granted = has_vote and (request.log_term, request.index) >= (log.last_term, log.last)
        if is_granted and not request.is_pre_vote:
            self.vote = sender
            self.reset_timeout(now_ms)
        return Vote(request.term if is_granted else self.term, is_granted, request.is_pre_vote)

    def _has_live_leader(self, now_ms: int) -> bool:
        if self.leader == self._own:
            return True
        return self.leader is not None and now_ms - self._leader_contact_ms < ELECTION_MS_MIN

    def on_vote(self, sender: NodeKey, vote: Vote) -> None:
        """Count a response to this node's vote request; step down if it has a later term."""
        if not vote.is_granted:
            if vote.term > self.term:
                self.step_down(vote.term)
            return
        ballot = self.ballot
        if ballot is None or ballot.is_pre_vote != vote.is_pre_vote:
            return
        if vote.term == self.term + ballot.is_pre_vote and sender in self._log.voters:
            ballot.votes.add(sender)

    @property
    def is_won(self) -> bool:
        """Whether a majority has voted for this node."""
        voters = self._log.voters
        votes = self.ballot.votes if self.ballot is not None else ()
        return 2 * sum(node in votes for node in voters) > len(voters)
