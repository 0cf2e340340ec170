"""
Voting: this node's part in deciding exclusive claims and consensus fields.

A node sends its request to a voter and follows redirects to the leader, until a majority has signed
the outcome or the request times out. A group starts on its first request and goes dormant when
idle, so unused voters cost nothing.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from typing import Final, TypeAlias

from attrs import evolve

from capability.errors import FormError
from capability.ids import NodeKey, digest
from capability.keys import Signer
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.codec import read_one, write_one
from mesh.consensus.effects import Append
from mesh.consensus.group import Group, MeshLog, Says
from mesh.consensus.log import NO_KEY
from mesh.consensus.messages import (
    KINDS,
    SAID_MAX,
    Answer,
    Ask,
    AskChange,
    AskSuccession,
    Ballot,
    Passed,
    Question,
    Rest,
    Said,
    Vouched,
)
from mesh.consensus.persistence import Kept, Meta
from mesh.consensus.timing import ELECTION_MS_MAX
from mesh.core.effects import Disconnect, Effect, Reply, Send
from mesh.core.errors import Conflict, MeshError, ProtocolViolation, Unavailable, Unknown
from mesh.core.inputs import Decide, DecideValue, Now, PassOn, Stands
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.ports import Peer

#: Time allowed for a decision, so that the caller gets a result within a second and can do other
#: work.
DECIDE_MS: Final = 850
#: Delay before retrying an unanswered request. A leader has usually been elected by then.
AGAIN_MS: Final = 100
#: The initial delay after a voter reported no leader; a waking group elects one quickly. It doubles
#: up to `AGAIN_MS`.
AGAIN_MS_MIN: Final = 5
#: A group goes dormant after this long without requests. An estimate.
REST_MS: Final = 60_000
#: How long a timed-out request's withdrawal is retried, every `REGRET_MS`. An estimate: most
#: machines are back within this time.
REGRETTED_MS: Final = 600_000
REGRET_MS: Final = 1_000
#: Requests of this node, and groups in which it votes.
#: Bounded because each request is retried until it is answered.
ASKS_MAX: Final = 256
#: Bounded because the persisted state of each group is also kept in memory.
GROUPS_MAX: Final = 128
_GROUP: Final = b"worknode-mesh group of voters"
#: Set to the node's key when its database is rebuilt by a restore or a repair. Raft is safe only if
#: a voter remembers its votes, so that key never votes again.
META_VOTING: Final = "voting"
#: The key in the hello's extensions by which such a node tells its peers.
EXT_ABSTAINS: Final = 2

Wanted: TypeAlias = Decide | DecideValue | PassOn

#: Requesters whose forwarding voter is remembered. Equal to the number of nodes that a mesh can
#: know.
ROUTES_MAX: Final = 1_024


def abstains(meta: Meta, key: NodeKey) -> bool:
    """Whether the node with this metadata and key has lost its voting state."""
    return meta(META_VOTING) == key


@define
class Passing:
    """
    Routes for requests and responses between nodes that have no direct link.

    In a large mesh the leader cannot keep a link to every requester. A node therefore asks through
    any voter among its *links*, which forwards the message exactly one hop.
    """

    own: NodeKey
    links: dict[int, NodeKey]
    routes: dict[NodeKey, NodeKey] = field(factory=dict)

    def route(self, voters: tuple[NodeKey, ...], to: NodeKey, said: Said) -> tuple[NodeKey, Said]:
        """Choose the next hop: *to* itself if linked, else a voter that may be linked to it."""
        near = self.links.values()
        if to in near or not isinstance(said, Question | Answer):
            return to, said
        known = self.routes.get(to)
        way = known if known in near else next((key for key in voters if key in near), None)
        return (to, said) if way is None else (way, self.wrap(to, said))

    def wrap(self, to: NodeKey, said: Said) -> Passed:
        return Passed(self.own, to, encode(write_one(said, KINDS)))

    def unwrap(self, sender: NodeKey, passed: Passed) -> Question | Answer | None:
        """Return a message that the voter *sender* forwarded here; None if it is not valid."""
        try:
            said = read_one(decode(passed.said, size_max=MESSAGE_BYTES_MAX), KINDS)
        except (FormError, CodecError):
            return None
        if not isinstance(said, Question | Answer):
            return None
        self.routes.pop(passed.origin, None)
        self.routes[passed.origin] = sender
        if len(self.routes) > ROUTES_MAX:
            del self.routes[next(iter(self.routes))]
        return said


@define
class _Request:
    """A local agent's pending request to the voters or, without an `item`, its withdrawal."""

    voters: tuple[NodeKey, ...]
    ask: Question
    item: Wanted | None
    due_ms: int
    again_ms: int
    tries: int = 0
    #: Attempts that are not known to have failed.
    unanswered: int = 0


@define
class Voting:
    """The groups in which this node votes, and its requests to any group."""

    signer: Signer
    log: MeshLog
    meta: Meta
    encode: Callable[[Ballot], bytes]
    random: random.Random
    #: Keeps a link to a node for a while.
    reach: Callable[[NodeKey, Now], list[Effect]]
    links: dict[int, NodeKey] = field(factory=dict)
    groups: dict[tuple[NodeKey, ...], Group] = field(factory=dict)
    #: Each group's durable or pending state, so that a waking group has forgotten no vote.
    kept: dict[tuple[NodeKey, ...], Kept] = field(factory=dict)
    #: The presumed leader of each group asked, most recent last. ≤ `GROUPS_MAX`.
    leaders: dict[tuple[NodeKey, ...], NodeKey] = field(factory=dict)
    requests: dict[int, _Request] = field(factory=dict)
    #: The number of the last request.
    last: int = 0

    passing: Passing = field(init=False)

    hears: tuple[type, ...] = (Ballot,)

    def __attrs_post_init__(self) -> None:
        self.passing = Passing(self.signer.public, self.links)

    # -- links ----------------------------------------------------------------------------------

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Register a ready link, and send the requests that were waiting for it."""
        self.links[link] = peer.key
        for voters, group in self.groups.items():
            # Only one of the two starts an election, or they would split the vote.
            if peer.key in voters and self.signer.public < peer.key:
                group.raft.hurry(now.mono_ms)
        effects: list[Effect] = []
        for request in list(self.requests.values()):
            near = self._reachable().intersection(request.voters)
            leader = self._leader(request.voters) or peer.key
            # Also ask through the first voter that becomes reachable.
            if peer.key in request.voters and (leader == peer.key or near == {peer.key}):
                effects += self._spread(request.voters, [self._say(leader, request, now)], now)
        return effects

    def closed(self, link: int) -> None:
        self.links.pop(link, None)

    def handle(self, link: int, message: Ballot, now: Now) -> list[Effect]:
        """Handle a member's messages to a group, or its responses to this node."""
        sender = self.links[link]
        heard: list[Effect | Says] = []
        for said in message.said:
            try:
                heard += self._hear(sender, message.voters, said, now)
            except ProtocolViolation as error:
                if not heard:
                    raise
                # Earlier messages were already applied, and their effects must be kept.
                heard.append(Disconnect(link, error.message))
                break
        # Keep links to all voters, including followers: any of them may lead next.
        near = message.voters if {sender, self.signer.public} <= {*message.voters} else (sender,)
        effects = [effect for key in near for effect in self.reach(key, now)]
        return effects + self._spread(message.voters, heard, now)

    def _spread(
        self, voters: tuple[NodeKey, ...], said: list[Effect | Says], now: Now
    ) -> list[Effect]:
        """Send messages for other nodes, batched per link, and deliver those for this node."""
        effects: list[Effect] = []
        sent: dict[tuple[int, bool], list[Said]] = {}
        waiting = deque(said)
        while waiting:
            one = waiting.popleft()
            if not isinstance(one, Says):
                effects.append(one)
            elif one.to == self.signer.public:
                waiting.extend(self._hear(one.to, voters, one.said, now))
            else:
                to, text = self.passing.route(voters, one.to, one.said)
                effects += self.reach(to, now)
                # Without a link the message is lost; it is sent again once there is one.
                if (link := self._link(to)) is not None:
                    # A leader's appends may be sent before they are on its own disk; see Raft.
                    sent.setdefault((link, isinstance(text, Append)), []).append(text)
        for (link, is_ahead), texts in sent.items():
            for start in range(0, len(texts), SAID_MAX):
                ballot = Ballot(voters, tuple(texts[start : start + SAID_MAX]))
                effects.append(Send(link, self.encode(ballot), is_ahead))
        return effects

    def _link(self, to: NodeKey) -> int | None:
        return next((link for link, key in self.links.items() if key == to), None)

    def _passed(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], passed: Passed, now: Now
    ) -> list[Effect | Says]:
        if passed.to != self.signer.public:
            may_pass = self.signer.public in voters and sender in {passed.origin, *voters}
            return [*self._send(passed.to, voters, passed)] if may_pass else []
        said = self.passing.unwrap(sender, passed) if sender in voters else None
        return [] if said is None else self._hear(passed.origin, voters, said, now)

    def _send(self, to: NodeKey, voters: tuple[NodeKey, ...], said: Said) -> list[Effect]:
        link = self._link(to)
        return [] if link is None else [Send(link, self.encode(Ballot(voters, (said,))))]

    def _hear(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], said: Said, now: Now
    ) -> list[Effect | Says]:
        if isinstance(said, Answer):
            return self._answered(sender, voters, said, now)
        if isinstance(said, Passed):
            return self._passed(sender, voters, said, now)
        group = self.groups.get(voters)
        if isinstance(said, Rest):
            if group is not None and group.raft.leader == sender:
                del self.groups[voters]
            return []
        group = group or self._wake(voters, now)
        if group is None:
            return []
        if isinstance(said, Question):
            return group.asked(sender, said, now.mono_ms)
        if sender not in voters:
            return []
        if isinstance(said, Vouched):
            return group.vouched(sender, said)
        return group.hear(sender, said, now.mono_ms)

    def _wake(self, voters: tuple[NodeKey, ...], now: Now) -> Group | None:
        """Load a dormant Raft group. Return None if this node may not vote in it."""
        if self.signer.public not in voters or abstains(self.meta, self.signer.public):
            return None
        if voters not in self.kept and len(self.kept) >= GROUPS_MAX:
            return None
        name = f"{META_VOTING}:{digest(_GROUP, b''.join(voters), 16).hex()}"
        # A dormant group has no leader to wait for.
        since_ms = now.mono_ms - ELECTION_MS_MAX
        try:
            group = Group.load(
                self.signer,
                voters,
                log=self.log,
                kept=self.kept.setdefault(voters, Kept(name)),
                meta=self.meta,
                rng=self.random,
                now_ms=since_ms,
            )
        except (FormError, CodecError):
            # A voter that has lost its votes must never vote again.
            return None
        group.used_ms = now.mono_ms
        self.groups[voters] = group
        return group

    # -- requests of this node ------------------------------------------------------------------

    def decide(self, item: Wanted, now: Now) -> list[Effect]:
        """Request a decision on *item*. The `Reply` has the signed outcome or an error."""
        if len(self.requests) >= ASKS_MAX:
            error = Unavailable(
                f"{ASKS_MAX} decisions are already pending", hint="try again in a second"
            )
            return [Reply(item.request, error=error)]
        # Request numbers increase even across a restart.
        number = self.last = max(self.last + 1, now.wall_ms << 16)
        ask = self._ask(number, item)
        due_ms = now.mono_ms + DECIDE_MS
        self.requests[number] = _Request(item.voters, ask, item, due_ms, now.mono_ms)
        return self.tick(now)

    def _ask(self, number: int, item: Wanted) -> Question:
        if isinstance(item, PassOn):
            return AskSuccession(number, item.lot, item.node, item.keys)
        if isinstance(item, DecideValue):
            name = item.name.encode()
            return AskChange(number, item.lot, item.node, item.ns, name, item.after, item.value)
        same = [one for one in self.requests.values() if one.ask.lot == item.lot]
        is_alone = item.is_alone and not same
        return Ask(number, item.lot, item.node, item.session, is_alone=is_alone)

    def _answered(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], answer: Answer, now: Now
    ) -> list[Effect | Says]:
        leads = bool(answer.permit or answer.holder)
        leader = answer.leader or (sender if leads else NO_KEY)
        self._led_by(leader, voters)
        request = self.requests.get(answer.number)
        if request is None:
            return []
        if not leads:
            request.unanswered -= 1
            return self._ask_on(NO_KEY if leader == sender else leader, request, now)
        if request.item is None:
            if not answer.permit:
                del self.requests[answer.number]
            return []
        del self.requests[answer.number]
        if isinstance(request.item, DecideValue):
            return [Reply(request.item.request, Stands(answer.permit, answer.holder))]
        if answer.permit:
            return [Reply(request.item.request, answer.permit)]
        error = Conflict(
            "another agent holds the task",
            hint="take another (mesh ready); if that node is gone: mesh voters recover TASK",
        )
        return [Reply(request.item.request, error=error)]

    def _leader(self, voters: tuple[NodeKey, ...]) -> NodeKey:
        """Return the group's leader, as far as this node knows."""
        group = self.groups.get(voters)
        known = None if group is None else group.raft.leader
        return known or self.leaders.get(voters, NO_KEY)

    def _led_by(self, leader: NodeKey, voters: tuple[NodeKey, ...]) -> None:
        if leader:
            self.leaders.pop(voters, None)
            self.leaders[voters] = leader
            if len(self.leaders) > GROUPS_MAX:
                del self.leaders[next(iter(self.leaders))]

    def _ask_on(self, leader: NodeKey, request: _Request, now: Now) -> list[Effect | Says]:
        """Follow a redirect at once, or retry after a delay if no leader was named."""
        if leader:
            return [self._say(leader, request, now)]
        if request.item is not None:
            pause_ms = min(AGAIN_MS_MIN << min(request.tries, 8), AGAIN_MS)
            request.again_ms = now.mono_ms + pause_ms
        return []

    def _reachable(self) -> set[NodeKey]:
        return {self.signer.public, *self.links.values()}

    def _say(self, voter: NodeKey, request: _Request, now: Now) -> Says:
        """Send the request to *voter*."""
        request.again_ms = now.mono_ms + (REGRET_MS if request.item is None else AGAIN_MS)
        if isinstance(request.ask, AskChange) and request.tries:
            request.ask = evolve(request.ask, is_again=True)
        request.tries += 1
        # A request that reaches no voter certainly has no effect.
        request.unanswered += bool(self._reachable().intersection(request.voters))
        return Says(voter, request.ask)

    def _asked(self, now: Now) -> list[tuple[_Request, Says]]:
        """Return the due requests, addressed to the last leader and then each voter in turn."""
        found, reachable = [], self._reachable()
        for request in self.requests.values():
            if now.mono_ms < request.again_ms:
                continue
            near = [key for key in request.voters if key in reachable]
            leader = self._leader(request.voters)
            # Many nodes may be looking for a voter, so each starts with a different one.
            others, turn = (
                near or request.voters,
                request.tries + (0 if near else self.signer.public[0]),
            )
            to = leader if leader in near and not request.tries else others[turn % len(others)]
            found.append((request, self._say(to, request, now)))
        return found

    def leave(self, request: int, now: Now) -> list[Effect]:
        """Hand over this node's leaderships before it stops."""
        effects: list[Effect] = []
        for voters, group in self.groups.items():
            effects += self._spread(voters, group.leave(self._reachable(), now.mono_ms), now)
        return [*effects, Reply(request)]

    # -- time -----------------------------------------------------------------------------------

    @property
    def deadline(self) -> int | None:
        """The next deadline, in monotonic ms."""
        dues = [min(one.again_ms, one.due_ms) for one in self.requests.values()]
        dues += [one.raft.deadline for one in self.groups.values()]
        return min(dues, default=None)

    def tick(self, now: Now) -> list[Effect]:
        """Run the retries, timeouts, elections and dormancy that are due."""
        effects = [effect for number in list(self.requests) for effect in self._expire(number, now)]
        for request, asked in self._asked(now):
            effects += self._spread(request.voters, [asked], now)
        for voters, group in list(self.groups.items()):
            if group.raft.deadline <= now.mono_ms:
                effects += self._spread(voters, group.tick(now.mono_ms), now)
            if now.mono_ms >= group.used_ms + REST_MS:
                effects += self._rest(voters, group)
        return effects

    def _expire(self, number: int, now: Now) -> list[Effect]:
        request = self.requests[number]
        if now.mono_ms < request.due_ms:
            return []
        item = request.item
        if item is None or not isinstance(request.ask, Ask):
            del self.requests[number]
            return [] if item is None else [Reply(item.request, error=_late(request))]
        # It may still be decided. Withdraw it, so that nobody waits for an agent that has moved on.
        request.item, request.ask = None, evolve(request.ask, wants=False)
        request.due_ms = now.mono_ms + REGRETTED_MS
        return [Reply(item.request, error=_late(request))]

    def _rest(self, voters: tuple[NodeKey, ...], group: Group) -> list[Effect]:
        """Make an idle group dormant. A follower waits for its leader to do so."""
        if not group.raft.is_leader and group.raft.leader is not None:
            return []
        del self.groups[voters]
        others = [key for key in voters if key != self.signer.public]
        return [effect for key in others for effect in self._send(key, voters, Rest())]


def _late(request: _Request) -> MeshError:
    """Return the error for a request that timed out."""
    text = "no majority of the voters has answered within a second"
    if isinstance(request.ask, AskChange) and request.unanswered:
        return Unknown(
            f"{text}; the change may still be made",
            hint="retry to be sure; see `mesh voters list`",
        )
    return Unavailable(
        text, hint="see `mesh voters list`; operations that need no majority still work"
    )
