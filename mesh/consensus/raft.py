"""
Raft: one voter of a group, as a state machine without I/O.

The caller must run the effects in order, and pass in only messages from nodes that may belong to
the group. Voters may lose disks and links, but are assumed not to lie. A voter that loses its disk
has forgotten its votes, and returns under a new key. A leader sends new entries before they are on
its own disk, which promises nothing (§10.2.1); nothing that depends on them happens until they are.

Source: Ongaro, Ousterhout: In Search of an Understandable Consensus Algorithm (extended version),
    2014, figure 2, https://raft.github.io/raft.pdf; Ongaro: Consensus: Bridging Theory and
    Practice, 2014, §3.10 (leadership transfer), §4.2.3 (disruptive servers), §6.2 (stepping down),
    §9.6 (PreVote), https://github.com/ongardie/dissertation.
"""

from __future__ import annotations

from random import Random
from typing import assert_never

from attrs import evolve

from capability.ids import NodeKey
from mesh.consensus.effects import (
    Append,
    Appended,
    Committed,
    Effect,
    Install,
    Installed,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    RaftMessage,
    RequestVote,
    Restored,
    SendMessage,
    TimeoutNow,
    Vote,
)
from mesh.consensus.election import BEAT_MS, ELECTION_MS_MAX, Election
from mesh.consensus.errors import NotLeader
from mesh.consensus.leader import LeaderState
from mesh.consensus.log import Entry, Log, Saved, Snapshot
from mesh.consensus.validation import STATE_BYTES_MAX, check, check_command
from mesh.core.errors import UsageError


class SnapshotAssembler:
    """Reassembles a Raft snapshot from the chunks that one leader sends."""

    __slots__ = ("_key", "_state")

    def __init__(self) -> None:
        self._key = (0, 0)
        self._state = bytearray()

    def add(self, chunk: Install) -> tuple[int, Snapshot | None]:
        """Add a snapshot chunk. Return the bytes received so far, and the snapshot if complete."""
        # Two leaders may encode the same state differently.
        key = chunk.term, chunk.snapshot.index
        if key != self._key:
            self._key = key
            self._state = bytearray()
        if chunk.offset != len(self._state):
            return len(self._state), None
        self._state += chunk.snapshot.state
        received = len(self._state)
        if not chunk.is_last:
            return received, None
        snapshot = evolve(chunk.snapshot, state=bytes(self._state))
        self._key = (0, 0)
        self._state = bytearray()
        return received, snapshot


class Raft:
    """One member of a Raft group, without I/O. The initial snapshot fixes the membership."""

    __slots__ = (
        "_assembler",
        "_effects",
        "_election",
        "_last_contact_ms",
        "_leader_state",
        "_log",
        "_own",
        "_persisted",
        "_transfer",
    )

    def __init__(self, own: NodeKey, saved: Saved, rng: Random, now_ms: int) -> None:
        self._own = own
        self._log = Log(saved.snapshot, saved.entries)
        self._persisted = saved.term, saved.vote
        self._election = Election(
            own, self._log, rng, term=saved.term, vote=saved.vote, now_ms=now_ms
        )
        self._leader_state: LeaderState | None = None
        self._assembler = SnapshotAssembler()
        #: The target of a leadership transfer, and its deadline.
        self._transfer: tuple[NodeKey, int] | None = None
        #: When each voter was last heard.
        self._last_contact_ms: dict[NodeKey, int] = {}
        self._effects: list[Effect] = []

    @classmethod
    def load(cls, own: NodeKey, saved: Saved, rng: Random, now_ms: int) -> Raft:
        """Restore a Raft node from disk. Commits after its snapshot will be reported again."""
        return cls(own, saved, rng, now_ms)

    # Views

    @property
    def leader(self) -> NodeKey | None:
        return self._election.leader

    @property
    def term(self) -> int:
        return self._election.term

    @property
    def voters(self) -> tuple[NodeKey, ...]:
        return self._log.voters

    @property
    def commit(self) -> int:
        return self._log.commit

    def between(self, after: int, upto: int) -> tuple[Entry, ...]:
        """Return the entries after index *after* up to *upto*, committed or not."""
        return self._log.between(after, upto)

    @property
    def is_leader(self) -> bool:
        return self._leader_state is not None

    @property
    def deadline(self) -> int:
        """When `tick` is due, in monotonic ms."""
        return self._election.due_ms

    def missing(self, now_ms: int) -> tuple[NodeKey, ...]:
        """
        Return the Raft peers that have sent this node nothing within an election timeout.

        If there is no leader, the timeout is doubled, because messages are then less frequent. A
        follower receives messages only from its leader, so it reports none.
        """
        if self.leader is not None and not self.is_leader:
            return ()
        since = now_ms - ELECTION_MS_MAX * (1 if self.is_leader else 2)
        others = (node for node in self.voters if node != self._own)
        return tuple(node for node in others if self._last_contact_ms.get(node, since) <= since)

    # Requests from the caller

    def propose(self, command: bytes, now_ms: int) -> tuple[int, list[Effect]]:
        """
        Append *command* to the Raft log; return its index and the writes and messages due.

        It takes effect only if the entry that commits at that index still has this command.

        Raises:
            NotLeader: Another node is, or is about to become, the leader.
            BackPressure: Too many entries are uncommitted or waiting for `compact`.
            UsageError: The command is empty or larger than `COMMAND_BYTES_MAX`.
        """
        leader_state = self._require_leadership()
        check_command(command, self._log)
        index = self._add(leader_state, command)
        return index, self._take_effects(now_ms)

    def compact(self, index: int, state: bytes) -> list[Effect]:
        """
        Replace the Raft log up to *index* with a snapshot of *state*, the state at that point.

        Raises:
            UsageError: The entry is not committed, or the state exceeds `STATE_BYTES_MAX`.
        """
        if index > self.commit or len(state) > STATE_BYTES_MAX:
            raise UsageError(
                f"cannot compact the Raft log into a state of {len(state)} bytes after entry"
                f" {index}: expected at most {STATE_BYTES_MAX} bytes, and a committed entry"
                f" (up to {self.commit})"
            )
        if index <= self._log.snapshot.index:
            return []
        return [PersistSnapshot(self._log.compact(index, state))]

    def transfer_leadership(self, to: NodeKey, now_ms: int) -> list[Effect]:
        """
        Transfer Raft leadership to the node *to*.

        Proposals are refused until the transfer succeeds or an election timeout passes.

        Raises:
            NotLeader: This node is not the leader.
            UsageError: *to* is not one of the other voters.
        """
        leader_state = self._require_leadership()
        if to == self._own or to not in self.voters:
            raise UsageError(
                f"cannot transfer Raft leadership: {to.hex()} is not another member of the group"
            )
        self._transfer = to, now_ms + ELECTION_MS_MAX
        self._advance(leader_state)
        return self._take_effects(now_ms)

    def _require_leadership(self) -> LeaderState:
        if self._leader_state is None or self._transfer is not None:
            raise NotLeader(None if self.is_leader else self.leader)
        return self._leader_state

    # Messages from other voters

    def handle(self, sender: NodeKey, message: RaftMessage, now_ms: int) -> list[Effect]:
        """
        Handle one Raft message from a peer, and return the resulting writes and messages.

        Raises:
            ProtocolViolation: No correct Raft node would send it. Nothing was applied.
        """
        check(message, self._log, self.term)
        if sender in self.voters:
            self._last_contact_ms[sender] = now_ms
        match message:
            case RequestVote():
                self._send(sender, self._election.on_request_vote(sender, message, now_ms))
            case Vote():
                self._election.on_vote(sender, message)
                self._tally_votes(now_ms)
            case Append() | Install() if message.term < self.term:
                # This tells a stale leader about the new term.
                self._send(sender, Appended(self.term, message.number, False, 0, 0))
            case Append():
                self._election.follow(sender, message.term, now_ms)
                self._on_append(sender, message)
            case Install():
                self._election.follow(sender, message.term, now_ms)
                self._install(sender, message)
            case Appended() | Installed():
                self._on_response(sender, message)
            case TimeoutNow():
                if message.term == self.term:
                    self._effects += self._election.campaign(
                        now_ms, is_pre_vote=False, is_transfer=True
                    )
                    self._tally_votes(now_ms)
            case _:
                assert_never(message)
        return self._take_effects(now_ms)

    def campaign_soon(self, now_ms: int) -> None:
        """Start a Raft election at the next tick if there is no leader, as when a peer connects."""
        if self.leader is None:
            self._election.due_ms = min(self._election.due_ms, now_ms)

    def tick(self, now_ms: int) -> list[Effect]:
        """Send Raft heartbeats or start an election, if due; step down if a majority is lost."""
        if now_ms < self.deadline:
            return []
        if self._leader_state is None:
            self._effects += self._election.campaign(now_ms, is_pre_vote=True)
            self._tally_votes(now_ms)
        elif 2 * len(self.missing(now_ms)) >= len(self.voters):
            # CheckQuorum: the others may have elected a leader, which this node's clients should
            # find.
            self._election.step_down(self.term)
        else:
            self._election.due_ms = now_ms + BEAT_MS
            if self._transfer is not None and now_ms >= self._transfer[1]:
                self._transfer = None
            self._effects += self._leader_state.heartbeat()
            self._advance(self._leader_state)
        return self._take_effects(now_ms)

    def _send(self, to: NodeKey, message: RaftMessage) -> None:
        self._effects.append(SendMessage(to, message))

    def _take_effects(self, now_ms: int) -> list[Effect]:
        """Return the queued Raft actions, preceded by a write of the term and vote if changed."""
        if self._leader_state is not None and self.leader != self._own:
            self._leader_state = None
            self._transfer = None
            self._election.reset_timeout(now_ms)
        effects, self._effects = self._effects, []
        if self._persisted != (self.term, self._election.vote):
            self._persisted = self.term, self._election.vote
            effects.insert(0, PersistVote(*self._persisted))
        return effects

    # Followers

    def _on_append(self, sender: NodeKey, message: Append) -> None:
        log = self._log
        upto = message.index + len(message.entries)
        if not log.matches(message.index, message.log_term):
            index = log.match_hint(message.index, message.log_term)
            term = log.term_at(index) or 0
            self._send(sender, Appended(self.term, message.number, False, index, term))
            return
        # A delayed message may be shorter than the log, so truncate only on a conflict.
        if new_entries := log.new_entries(message.entries):
            log.append(new_entries)
            self._effects.append(PersistLog(new_entries))
        self._send(sender, Appended(self.term, message.number, True, upto, 0))
        self._commit(min(message.commit, upto))

    def _install(self, sender: NodeKey, message: Install) -> None:
        log = self._log
        index = message.snapshot.index
        if log.matches(index, message.snapshot.term):
            self._send(sender, Appended(self.term, message.number, True, index, 0))
            self._commit(index)
            return
        received, snapshot = self._assembler.add(message)
        if snapshot is None:
            self._send(sender, Installed(self.term, message.number, index, received))
            return
        if log.last >= index:
            # The stored entry conflicts, so drop it and all that follow.
            self._effects.append(PersistLog((Entry(index, 0, b""),)))
        log.restore(snapshot)
        self._effects += [PersistSnapshot(snapshot), Restored(snapshot)]
        self._send(sender, Appended(self.term, message.number, True, index, 0))

    def _commit(self, upto: int) -> None:
        log = self._log
        if upto > log.commit:
            self._effects += map(Committed, log.between(log.commit, upto))
            log.commit = upto

    # Leaders

    def _tally_votes(self, now_ms: int) -> None:
        """If a majority has voted, advance from PreVote to election, or from election to leader."""
        ballot = self._election.ballot
        if ballot is None or not self._election.is_won:
            return
        if ballot.is_pre_vote:
            self._effects += self._election.campaign(now_ms, is_pre_vote=False)
            self._tally_votes(now_ms)
            return
        self._election.follow(self._own, self.term, now_ms)
        self._election.due_ms = now_ms + BEAT_MS
        self._last_contact_ms = dict.fromkeys(self.voters, now_ms)
        self._leader_state = LeaderState(self._own, self.term, self._log)
        self._add(self._leader_state, b"")

    def _on_response(self, sender: NodeKey, response: Appended | Installed) -> None:
        if response.term > self.term:
            self._election.step_down(response.term)
        elif self._leader_state is not None and response.term == self.term:
            if isinstance(response, Appended):
                self._effects += self._leader_state.on_appended(sender, response)
            else:
                self._effects += self._leader_state.on_installed(sender, response)
            self._advance(self._leader_state)

    def _add(self, leader_state: LeaderState, command: bytes) -> int:
        entry = Entry(self._log.last + 1, self.term, command)
        self._log.append((entry,))
        self._effects += [*leader_state.replicate(), PersistLog((entry,))]
        self._advance(leader_state)
        return entry.index

    def _advance(self, leader_state: LeaderState) -> None:
        """
        Commit the Raft entries a majority has, send more, and continue any leadership transfer.

        Followers learn the commit index with the next append or heartbeat; nothing waits for them.
        """
        self._commit(leader_state.commit_index())
        self._effects += leader_state.replicate()
        if (
            self._transfer is not None
            and leader_state.followers[self._transfer[0]].match == self._log.last
        ):
            self._send(self._transfer[0], TimeoutNow(self.term))
