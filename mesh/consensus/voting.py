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
from typing import Final

from attrs import evolve

from capability.envelopes import Envelopes
from capability.errors import FormError
from capability.ids import NodeKey, digest
from capability.keys import Signer
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.consensus.codec import read_tagged, write_tagged
from mesh.consensus.effects import Append
from mesh.consensus.election import ELECTION_MS_MAX
from mesh.consensus.errors import HeldByAnother
from mesh.consensus.group import Group, MeshLog, Outgoing
from mesh.consensus.log import NO_KEY
from mesh.consensus.messages import (
    BATCH_MAX,
    KINDS,
    ChangeRequest,
    ClaimRequest,
    Forwarded,
    HandoverRequest,
    OutcomeSignature,
    Request,
    Response,
    Suspend,
    VoterBatch,
    VoterMessage,
)
from mesh.consensus.persistence import GroupStorage, Meta
from mesh.core.bounded import put_newest
from mesh.core.effects import Disconnect, Effect, Reply, Send
from mesh.core.errors import Conflict, MeshError, ProtocolViolation, Unavailable, Unknown
from mesh.core.inputs import Decide, DecideValue, Now, PassOn, Stands
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.ports import Peer

#: Time allowed for a decision, so that the caller gets a result within a second and can do other
#: work.
DECIDE_MS: Final = 850
#: Delay before retrying an unanswered request. A leader has usually been elected by then.
RETRY_MS: Final = 100
#: The initial delay after a voter reported no leader; a waking group elects one quickly. It doubles
#: up to `RETRY_MS`.
RETRY_MS_MIN: Final = 5
#: A group goes dormant after this long without requests. An estimate.
SUSPEND_MS: Final = 60_000
#: How long a timed-out request's withdrawal is retried, every `WITHDRAWAL_RETRY_MS`. An estimate:
#: most machines are back within this time.
WITHDRAWAL_TIMEOUT_MS: Final = 600_000
WITHDRAWAL_RETRY_MS: Final = 1_000
#: Requests of this node, and groups in which it votes.
#: Bounded because each request is retried until it is answered.
REQUESTS_MAX: Final = 256
#: Bounded because the persisted state of each group is also kept in memory.
GROUPS_MAX: Final = 128
_GROUP: Final = b"worknode-mesh group of voters"
#: The context of a forwarded message's envelope.
_BALLOT: Final = "ballot"
#: Set to the node's key when its database is rebuilt by a restore or a repair. Raft is safe only if
#: a voter remembers its votes, so that key never votes again.
META_VOTING: Final = "voting"
#: The key in the hello's extensions by which such a node tells its peers.
EXT_ABSTAINS: Final = 2

DecisionInput = Decide | DecideValue | PassOn

#: Requesters whose forwarding voter is remembered. Equal to the number of nodes that a mesh can
#: know.
ROUTES_MAX: Final = 1_024


def abstains(meta: Meta, key: NodeKey) -> bool:
    """Whether this node must not vote in Raft, because a restore or repair lost its past votes."""
    return meta(META_VOTING) == key


@define
class Router:
    """
    Routes requests to a group, and its responses, between nodes that have no link.

    In a large mesh the leader cannot stay linked to every requester. A node therefore asks through
    any linked voter, which forwards the message exactly one hop. That may be a voter of another
    subtree, so in a mesh with restricted members the message is in an envelope.
    """

    own: NodeKey
    links: dict[int, NodeKey]
    envelopes: Envelopes | None = None
    routes: dict[NodeKey, NodeKey] = field(factory=dict)

    def route(
        self, voters: tuple[NodeKey, ...], to: NodeKey, message: VoterMessage
    ) -> tuple[NodeKey, VoterMessage]:
        """
        Return the next hop for a message to the node *to*, and the message to send there.

        Without a link to *to*, a request or response is wrapped for relaying by a linked voter.
        """
        neighbours = self.links.values()
        if to in neighbours or not isinstance(message, Request | Response):
            return to, message
        known = self.routes.get(to)
        hop = (
            known
            if known in neighbours
            else next((key for key in voters if key in neighbours), None)
        )
        return (to, message) if hop is None else (hop, self.wrap(to, message))

    def wrap(self, to: NodeKey, message: VoterMessage) -> Forwarded:
        payload = encode(write_tagged(message, KINDS))
        if self.envelopes is not None and self.envelopes.are_needed():
            payload = encode(self.envelopes.close(to, _BALLOT, payload))
        return Forwarded(self.own, to, payload)

    def unwrap(self, sender: NodeKey, forwarded: Forwarded) -> Request | Response | None:
        """Decode a consensus message relayed by *sender*, and note the route; None if invalid."""
        try:
            value = decode(forwarded.payload, size_max=MESSAGE_BYTES_MAX)
            if isinstance(value, bytes) and self.envelopes is not None:
                contents = self.envelopes.open(forwarded.origin, _BALLOT, value) or b""
                value = decode(contents, size_max=MESSAGE_BYTES_MAX)
            message = read_tagged(value, KINDS)
        except FormError, CodecError:
            return None
        if not isinstance(message, Request | Response):
            return None
        put_newest(self.routes, forwarded.origin, sender, ROUTES_MAX)
        return message


@define
class _Request:
    """
    A local agent's unanswered request to the voters, with its retry state.

    `item` becomes None when a claim times out. The node then withdraws the claim, so that the task
    is not reserved for an agent that has given up.
    """

    voters: tuple[NodeKey, ...]
    message: Request
    item: DecisionInput | None
    due_ms: int
    retry_ms: int
    tries: int = 0
    #: Attempts that are not known to have failed.
    unanswered: int = 0


@define
class Voting:
    """The groups in which this node votes, and its requests to any group."""

    signer: Signer
    log: MeshLog
    meta: Meta
    encode: Callable[[VoterBatch], bytes]
    random: random.Random
    #: Keeps a link to a node for a while.
    pin_link: Callable[[NodeKey, Now], list[Effect]]
    links: dict[int, NodeKey] = field(factory=dict)
    groups: dict[tuple[NodeKey, ...], Group] = field(factory=dict)
    #: Each group's durable or pending state, so that a waking group has forgotten no vote.
    storage: dict[tuple[NodeKey, ...], GroupStorage] = field(factory=dict)
    #: The presumed leader of each group asked, most recent last. ≤ `GROUPS_MAX`.
    leaders: dict[tuple[NodeKey, ...], NodeKey] = field(factory=dict)
    requests: dict[int, _Request] = field(factory=dict)
    #: The number of the last request.
    last_number: int = 0
    envelopes: Envelopes | None = None

    router: Router = field(init=False)

    message_types: tuple[type, ...] = (VoterBatch,)

    def __attrs_post_init__(self) -> None:
        self.router = Router(self.signer.public, self.links, self.envelopes)

    # -- links ----------------------------------------------------------------------------------

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:
        """Register a new link, and send the consensus requests that waited for it."""
        self.links[link] = peer.key
        for voters, group in self.groups.items():
            # Only one of the two starts an election, or they would split the vote.
            if peer.key in voters and self.signer.public < peer.key:
                group.raft.campaign_soon(now.mono_ms)
        effects: list[Effect] = []
        for request in list(self.requests.values()):
            neighbours = self._reachable().intersection(request.voters)
            leader = self._leader(request.voters) or peer.key
            # Also ask through the first voter that becomes reachable.
            if peer.key in request.voters and (leader == peer.key or neighbours == {peer.key}):
                effects += self._dispatch(
                    request.voters, [self._address_request(leader, request, now)], now
                )
        return effects

    def closed(self, link: int) -> None:
        self.links.pop(link, None)

    def handle(self, link: int, batch: VoterBatch, now: Now) -> list[Effect]:
        """Handle a batch of Raft messages, consensus requests or responses from a peer."""
        sender = self.links[link]
        outputs: list[Effect | Outgoing] = []
        for message in batch.messages:
            try:
                outputs += self._on_message(sender, batch.voters, message, now)
            except ProtocolViolation as error:
                if not outputs:
                    raise
                # Earlier messages were already applied, and their effects must be kept.
                outputs.append(Disconnect(link, error.message))
                break
        # Keep links to all voters, including followers: any of them may lead next.
        neighbours = batch.voters if {sender, self.signer.public} <= {*batch.voters} else (sender,)
        effects = [effect for key in neighbours for effect in self.pin_link(key, now)]
        return effects + self._dispatch(batch.voters, outputs, now)

    def _dispatch(
        self, voters: tuple[NodeKey, ...], outputs: list[Effect | Outgoing], now: Now
    ) -> list[Effect]:
        """Send consensus messages to other nodes, batched per peer; handle this node's own."""
        effects: list[Effect] = []
        sent: dict[tuple[int, bool], list[VoterMessage]] = {}
        queue = deque(outputs)
        while queue:
            output = queue.popleft()
            if not isinstance(output, Outgoing):
                effects.append(output)
            elif output.to == self.signer.public:
                queue.extend(self._on_message(output.to, voters, output.message, now))
            else:
                to, payload = self.router.route(voters, output.to, output.message)
                effects += self.pin_link(to, now)
                # Without a link the message is lost; it is sent again once there is one.
                if (link := self._link(to)) is not None:
                    # A leader's appends may be sent before they are on its own disk; see Raft.
                    sent.setdefault((link, isinstance(payload, Append)), []).append(payload)
        for (link, is_ahead), payloads in sent.items():
            for start in range(0, len(payloads), BATCH_MAX):
                batch = VoterBatch(voters, tuple(payloads[start : start + BATCH_MAX]))
                effects.append(Send(link, self.encode(batch), is_ahead))
        return effects

    def _link(self, to: NodeKey) -> int | None:
        return next((link for link, key in self.links.items() if key == to), None)

    def _on_forwarded(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], forwarded: Forwarded, now: Now
    ) -> list[Effect | Outgoing]:
        if forwarded.to != self.signer.public:
            may_forward = self.signer.public in voters and sender in {forwarded.origin, *voters}
            return [*self._send(forwarded.to, voters, forwarded)] if may_forward else []
        message = self.router.unwrap(sender, forwarded) if sender in voters else None
        return [] if message is None else self._on_message(forwarded.origin, voters, message, now)

    def _send(
        self, to: NodeKey, voters: tuple[NodeKey, ...], message: VoterMessage
    ) -> list[Effect]:
        link = self._link(to)
        return [] if link is None else [Send(link, self.encode(VoterBatch(voters, (message,))))]

    def _on_message(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], message: VoterMessage, now: Now
    ) -> list[Effect | Outgoing]:
        if isinstance(message, Response):
            return self._on_response(sender, voters, message, now)
        if isinstance(message, Forwarded):
            return self._on_forwarded(sender, voters, message, now)
        group = self.groups.get(voters)
        if isinstance(message, Suspend):
            if group is not None and group.raft.leader == sender:
                del self.groups[voters]
            return []
        group = group or self._wake(voters, now)
        if group is None:
            return []
        if isinstance(message, Request):
            return group.on_request(sender, message, now)
        if sender not in voters:
            return []
        if isinstance(message, OutcomeSignature):
            return group.on_signature(sender, message)
        return group.on_raft_message(sender, message, now.mono_ms)

    def _wake(self, voters: tuple[NodeKey, ...], now: Now) -> Group | None:
        """Load an idle Raft group from disk. Return None if this node may not take part in it."""
        if self.signer.public not in voters or abstains(self.meta, self.signer.public):
            return None
        if voters not in self.storage and len(self.storage) >= GROUPS_MAX:
            return None
        name = f"{META_VOTING}:{digest(_GROUP, b''.join(voters), 16).hex()}"
        # A dormant group has no leader to wait for.
        since_ms = now.mono_ms - ELECTION_MS_MAX
        try:
            group = Group.load(
                self.signer,
                voters,
                log=self.log,
                storage=self.storage.setdefault(voters, GroupStorage(name)),
                meta=self.meta,
                rng=self.random,
                now_ms=since_ms,
            )
        except FormError, CodecError:
            # A voter that has lost its votes must never vote again.
            return None
        group.used_ms = now.mono_ms
        self.groups[voters] = group
        return group

    # -- requests of this node ------------------------------------------------------------------

    def decide(self, item: DecisionInput, now: Now) -> list[Effect]:
        """Request a decision on *item*. The `Reply` has the signed outcome or an error."""
        if len(self.requests) >= REQUESTS_MAX:
            error = Unavailable(
                f"{REQUESTS_MAX} task claims or writes already await a majority vote, the limit",
                hint="try again in a second",
            )
            return [Reply(item.request, error=error)]
        # Request numbers increase even across a restart.
        number = self.last_number = max(self.last_number + 1, now.wall_ms << 16)
        message = self._build_request(number, item)
        due_ms = now.mono_ms + DECIDE_MS
        self.requests[number] = _Request(item.voters, message, item, due_ms, now.mono_ms)
        return self.tick(now)

    def _build_request(self, number: int, item: DecisionInput) -> Request:
        if isinstance(item, PassOn):
            return HandoverRequest(number, item.lot, item.node, item.keys)
        if isinstance(item, DecideValue):
            name = item.name.encode()
            return ChangeRequest(number, item.lot, item.node, item.ns, name, item.after, item.value)
        same = [pending for pending in self.requests.values() if pending.message.lot == item.lot]
        is_alone = item.is_alone and not same
        return ClaimRequest(number, item.lot, item.node, item.session, is_alone=is_alone)

    def _on_response(
        self, sender: NodeKey, voters: tuple[NodeKey, ...], response: Response, now: Now
    ) -> list[Effect | Outgoing]:
        is_final = bool(response.permit or response.holder)
        leader = response.leader or (sender if is_final else NO_KEY)
        self._record_leader(leader, voters)
        request = self.requests.get(response.number)
        if request is None:
            return []
        if not is_final:
            request.unanswered -= 1
            return self._redirect(NO_KEY if leader == sender else leader, request, now)
        if request.item is None:
            if not response.permit:
                del self.requests[response.number]
            return []
        number = request.item.request
        if isinstance(request.item, Decide) and response.permit and self._is_stale(request, now):
            if request.item.is_alone:
                self._withdraw(request, now)
            else:
                # Another request of this node may be using the same permit.
                del self.requests[response.number]
            return [Reply(number, error=_stale_error())]
        del self.requests[response.number]
        if isinstance(request.item, DecideValue):
            return [Reply(number, Stands(response.permit, response.holder))]
        if response.permit:
            return [Reply(number, response.permit)]
        return [Reply(number, error=HeldByAnother(response.holder))]

    def _is_stale(self, request: _Request, now: Now) -> bool:
        """
        Whether this node must not use the permit that it was granted.

        The voters grant a task once its last claim has ended. If this node still sees that claim,
        it lacks the claim's steps and end. If this node sees the task closed, the voters have yet
        to learn of that.
        """
        task = request.message.node
        return self.log.is_held_elsewhere(task) or self.log.is_closed(task, now.wall_ms)

    def _withdraw(self, request: _Request, now: Now) -> None:
        """Turn a request for a claim into its withdrawal, so that the voters free the task."""
        assert isinstance(request.message, ClaimRequest), "only claims are withdrawn"
        request.item = None
        request.message = evolve(request.message, wants=False)
        request.due_ms = now.mono_ms + WITHDRAWAL_TIMEOUT_MS

    def _leader(self, voters: tuple[NodeKey, ...]) -> NodeKey:
        """Return the Raft leader of the group *voters*, as far as this node knows."""
        group = self.groups.get(voters)
        known = None if group is None else group.raft.leader
        return known or self.leaders.get(voters, NO_KEY)

    def _record_leader(self, leader: NodeKey, voters: tuple[NodeKey, ...]) -> None:
        if leader:
            put_newest(self.leaders, voters, leader, GROUPS_MAX)

    def _redirect(self, leader: NodeKey, request: _Request, now: Now) -> list[Effect | Outgoing]:
        """Resend a request to the Raft leader a response named, or schedule a retry if none."""
        if leader:
            return [self._address_request(leader, request, now)]
        if request.item is not None:
            pause_ms = min(RETRY_MS_MIN << min(request.tries, 8), RETRY_MS)
            request.retry_ms = now.mono_ms + pause_ms
        return []

    def _reachable(self) -> set[NodeKey]:
        return {self.signer.public, *self.links.values()}

    def _address_request(self, voter: NodeKey, request: _Request, now: Now) -> Outgoing:
        """Address the request to *voter*, and schedule a retry."""
        request.retry_ms = now.mono_ms + (WITHDRAWAL_RETRY_MS if request.item is None else RETRY_MS)
        if isinstance(request.message, ChangeRequest) and request.tries:
            request.message = evolve(request.message, is_retry=True)
        request.tries += 1
        # A request that reaches no voter certainly has no effect.
        request.unanswered += bool(self._reachable().intersection(request.voters))
        return Outgoing(voter, request.message)

    def _due_requests(self, now: Now) -> list[tuple[_Request, Outgoing]]:
        """Return the due requests, addressed to the last known leader, then each voter in turn."""
        due = []
        reachable = self._reachable()
        for request in self.requests.values():
            if now.mono_ms < request.retry_ms:
                continue
            neighbours = [key for key in request.voters if key in reachable]
            leader = self._leader(request.voters)
            # Many nodes may be looking for a voter, so each starts with a different one.
            others = neighbours or request.voters
            offset = request.tries + (0 if neighbours else self.signer.public[0])
            to = (
                leader
                if leader in neighbours and not request.tries
                else others[offset % len(others)]
            )
            due.append((request, self._address_request(to, request, now)))
        return due

    def leave(self, request: int, now: Now) -> list[Effect]:
        """Transfer leadership of every Raft group that this node leads, before it stops."""
        effects: list[Effect] = []
        for voters, group in self.groups.items():
            effects += self._dispatch(
                voters, group.transfer_leadership(self._reachable(), now.mono_ms), now
            )
        return [*effects, Reply(request)]

    # -- time -----------------------------------------------------------------------------------

    @property
    def deadline(self) -> int | None:
        """The next deadline, in monotonic ms."""
        deadlines = [min(pending.retry_ms, pending.due_ms) for pending in self.requests.values()]
        deadlines += [pending.raft.deadline for pending in self.groups.values()]
        return min(deadlines, default=None)

    def tick(self, now: Now) -> list[Effect]:
        """Retry or time out consensus requests, run Raft's timers, and unload idle groups."""
        effects = [effect for number in list(self.requests) for effect in self._expire(number, now)]
        for request, outgoing in self._due_requests(now):
            effects += self._dispatch(request.voters, [outgoing], now)
        for voters, group in list(self.groups.items()):
            if group.raft.deadline <= now.mono_ms:
                effects += self._dispatch(voters, group.tick(now.mono_ms), now)
            if now.mono_ms >= group.used_ms + SUSPEND_MS:
                effects += self._suspend(voters, group)
        return effects

    def _expire(self, number: int, now: Now) -> list[Effect]:
        request = self.requests[number]
        if now.mono_ms < request.due_ms:
            return []
        item = request.item
        if item is None or not isinstance(request.message, ClaimRequest):
            del self.requests[number]
            return [] if item is None else [Reply(item.request, error=_timeout_error(request))]
        # It may still be decided. Withdraw it, so that nobody waits for an agent that has moved on.
        self._withdraw(request, now)
        return [Reply(item.request, error=_timeout_error(request))]

    def _suspend(self, voters: tuple[NodeKey, ...], group: Group) -> list[Effect]:
        """Unload an idle Raft group from memory. A follower waits for its leader to do so."""
        if not group.raft.is_leader and group.raft.leader is not None:
            return []
        del self.groups[voters]
        others = [key for key in voters if key != self.signer.public]
        return [effect for key in others for effect in self._send(key, voters, Suspend())]


def _stale_error() -> Conflict:
    return Conflict(
        "this node has yet to learn how another agent's claim on the task has ended",
        hint="try again in a moment; if this lasts, check the clocks: mesh doctor",
    )


def _timeout_error(request: _Request) -> MeshError:
    """Return the error for a request that no majority of the Raft group answered in time."""
    if isinstance(request.message, ChangeRequest) and request.unanswered:
        return Unknown(
            "no majority of the voters responded within a second; the change may still be made",
            hint=(
                "repeat the command to be sure; `mesh voters list` shows which voters are reachable"
            ),
        )
    return Unavailable(
        "no majority of the voters responded within a second",
        hint=(
            "`mesh voters list` shows which are reachable; voters also refuse a task that they "
            "know has ended; operations that need no vote still work"
        ),
    )
