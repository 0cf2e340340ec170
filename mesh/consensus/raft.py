"""
One voter of a group that decides by majority: Raft, as a machine.

Whoever calls it carries out the effects in their order, each list after the last one, and lets in
only messages of nodes that may belong to the group: voters lose their disks and their links, but
they do not lie. A voter whose disk is lost has forgotten its votes, and comes back under a new key.

A new leader's entries go out before they are on its own disk: that is no promise yet (§10.2.1), and
nothing that follows from it happens before they are.

Source: Ongaro, Ousterhout: In Search of an Understandable Consensus Algorithm (extended version),
2014, figure 2, https://raft.github.io/raft.pdf; Ongaro: Consensus: Bridging Theory and Practice,
2014, §3.10 (handing over), §4.2.3 (who disturbs nobody), §6.2 (stepping down), §9.6 (trials),
https://github.com/ongardie/dissertation.
"""

from __future__ import annotations

from random import Random
from typing import assert_never

from attrs import evolve

from capability.ids import NodeKey
from mesh.consensus.effects import (
    Append,
    Appended,
    AskVote,
    Decided,
    Effect,
    Install,
    Installed,
    KeepLog,
    KeepSnapshot,
    KeepVote,
    RaftMessage,
    Restored,
    TakeOver,
    Tell,
    Vote,
)
from mesh.consensus.election import Election
from mesh.consensus.errors import NotLeader
from mesh.consensus.leader import Leading
from mesh.consensus.log import Entry, Log, Saved, Snapshot
from mesh.consensus.timing import BEAT_MS, ELECTION_MS_MAX
from mesh.consensus.validation import STATE_BYTES_MAX, check, check_command
from mesh.core.errors import UsageError


class Pieces:
    """One snapshot of one leader, as far as it has come."""

    __slots__ = ("_of", "_state")

    def __init__(self) -> None:
        self._of = (0, 0)
        self._state = bytearray()

    def add(self, piece: Install) -> tuple[int, Snapshot | None]:
        """How many bytes are here with this piece, and the snapshot if they are all."""
        # Two leaders may write the same state in other bytes.
        of = piece.term, piece.snapshot.index
        if of != self._of:
            self._of, self._state = of, bytearray()
        if piece.offset != len(self._state):
            return len(self._state), None
        self._state += piece.snapshot.state
        here = len(self._state)
        if not piece.is_last:
            return here, None
        whole = evolve(piece.snapshot, state=bytes(self._state))
        self._of, self._state = (0, 0), bytearray()
        return here, whole


class Raft:
    """A voter. Who votes is said by the snapshot with which its log begins, and stays so."""

    __slots__ = (
        "_effects",
        "_election",
        "_heard",
        "_heir",
        "_kept",
        "_leading",
        "_log",
        "_own",
        "_pieces",
    )

    def __init__(self, own: NodeKey, saved: Saved, rng: Random, now_ms: int) -> None:
        self._own = own
        self._log = Log(saved.snapshot, saved.entries)
        self._kept = saved.term, saved.vote
        self._election = Election(
            own, self._log, rng, term=saved.term, vote=saved.vote, now_ms=now_ms
        )
        self._leading: Leading | None = None
        self._pieces = Pieces()
        #: To whom the leadership goes, and until when that is tried.
        self._heir: tuple[NodeKey, int] | None = None
        #: When each voter was last heard.
        self._heard: dict[NodeKey, int] = {}
        self._effects: list[Effect] = []

    @classmethod
    def load(cls, own: NodeKey, saved: Saved, rng: Random, now_ms: int) -> Raft:
        """Go on from what is on disk. What is decided is decided again, from the snapshot on."""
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
        """The entries after one place and up to another, decided or not."""
        return self._log.between(after, upto)

    @property
    def is_leader(self) -> bool:
        return self._leading is not None

    @property
    def deadline(self) -> int:
        """When `tick` is due, in monotonic ms."""
        return self._election.due_ms

    def missing(self, now_ms: int) -> tuple[NodeKey, ...]:
        """
        Voters that the leader has not heard within an election time.

        Who knows of no leader says it of itself, and asks around that seldom. Who follows one hears
        nobody else, and names none.
        """
        if self.leader is not None and not self.is_leader:
            return ()
        since = now_ms - ELECTION_MS_MAX * (1 if self.is_leader else 2)
        others = (node for node in self.voters if node != self._own)
        return tuple(node for node in others if self._heard.get(node, since) <= since)

    # What the caller wants

    def propose(self, command: bytes, now_ms: int) -> tuple[int, list[Effect]]:
        """
        Put *command* into the log; it holds once an entry of this index *and* command is decided.

        Raises:
            NotLeader: Another node leads, or will in a moment.
            BackPressure: Too much is not decided yet, or waits for `compact`.
            UsageError: It is empty, or larger than `COMMAND_BYTES_MAX`.
        """
        leading = self._lead_on()
        check_command(command, self._log)
        index = self._add(leading, command)
        return index, self._done(now_ms)

    def compact(self, index: int, state: bytes) -> list[Effect]:
        """
        Let *state*, that of the state machine after the entry *index*, stand for all up to there.

        Raises:
            UsageError: The entry is not decided, or the state larger than `STATE_BYTES_MAX`.
        """
        if index > self.commit or len(state) > STATE_BYTES_MAX:
            raise UsageError(
                f"a state of {len(state)} bytes after entry {index}: expected at most"
                f" {STATE_BYTES_MAX}, after one up to {self.commit}"
            )
        if index <= self._log.snapshot.index:
            return []
        return [KeepSnapshot(self._log.compact(index, state))]

    def hand_over(self, to: NodeKey, now_ms: int) -> list[Effect]:
        """
        Let another voter lead. Nothing is proposed until it does, or an election time has passed.

        Raises:
            NotLeader: This node does not lead.
            UsageError: *to* is not one of the other voters.
        """
        leading = self._lead_on()
        if to == self._own or to not in self.voters:
            raise UsageError(f"{to.hex()} is not one of the other voters")
        self._heir = to, now_ms + ELECTION_MS_MAX
        self._advance(leading)
        return self._done(now_ms)

    def _lead_on(self) -> Leading:
        if self._leading is None or self._heir is not None:
            raise NotLeader(None if self.is_leader else self.leader)
        return self._leading

    # What others say

    def handle(self, sender: NodeKey, message: RaftMessage, now_ms: int) -> list[Effect]:
        """
        Take one message of a node that may belong to the group.

        Raises:
            ProtocolViolation: No voter says that; nothing of it was applied.
        """
        check(message, self._log, self.term)
        if sender in self.voters:
            self._heard[sender] = now_ms
        match message:
            case AskVote():
                self._tell(sender, self._election.asked(sender, message, now_ms))
            case Vote():
                self._election.voted(sender, message)
                self._count(now_ms)
            case Append() | Install() if message.term < self.term:
                # Whoever leads an old term learns so of the new one.
                self._tell(sender, Appended(self.term, message.number, False, 0, 0))
            case Append():
                self._election.led_by(sender, message.term, now_ms)
                self._follow(sender, message)
            case Install():
                self._election.led_by(sender, message.term, now_ms)
                self._install(sender, message)
            case Appended() | Installed():
                self._answered(sender, message)
            case TakeOver():
                if message.term == self.term:
                    self._effects += self._election.call(now_ms, is_trial=False, is_handed=True)
                    self._count(now_ms)
            case _:
                assert_never(message)
        return self._done(now_ms)

    def hurry(self, now_ms: int) -> None:
        """Who could not be heard can be now: where nobody leads, ask for votes at the next tick."""
        if self.leader is None:
            self._election.due_ms = min(self._election.due_ms, now_ms)

    def tick(self, now_ms: int) -> list[Effect]:
        """Beat, or look for a leader, if it is time."""
        if now_ms < self.deadline:
            return []
        if self._leading is None:
            self._effects += self._election.call(now_ms, is_trial=True)
            self._count(now_ms)
        elif 2 * len(self.missing(now_ms)) >= len(self.voters):
            # CheckQuorum: others may have a leader by now, and this node's clients should find it.
            self._election.see(self.term)
        else:
            self._election.due_ms = now_ms + BEAT_MS
            if self._heir is not None and now_ms >= self._heir[1]:
                self._heir = None
            self._effects += self._leading.beat()
            self._advance(self._leading)
        return self._done(now_ms)

    def _tell(self, to: NodeKey, message: RaftMessage) -> None:
        self._effects.append(Tell(to, message))

    def _done(self, now_ms: int) -> list[Effect]:
        """What is to happen, after term and vote are on disk."""
        if self._leading is not None and self.leader != self._own:
            self._leading = self._heir = None
            self._election.wait(now_ms)
        effects, self._effects = self._effects, []
        if self._kept != (self.term, self._election.vote):
            self._kept = self.term, self._election.vote
            effects.insert(0, KeepVote(*self._kept))
        return effects

    # Followers

    def _follow(self, sender: NodeKey, message: Append) -> None:
        log, upto = self._log, message.index + len(message.entries)
        if not log.holds(message.index, message.log_term):
            index = log.agreeing(message.index, message.log_term)
            term = log.term_at(index) or 0
            self._tell(sender, Appended(self.term, message.number, False, index, term))
            return
        # A late message may have less than is here: only what differs is dropped.
        if lacking := log.lacking(message.entries):
            log.append(lacking)
            self._effects.append(KeepLog(lacking))
        self._tell(sender, Appended(self.term, message.number, True, upto, 0))
        self._decide(min(message.commit, upto))

    def _install(self, sender: NodeKey, message: Install) -> None:
        log, index = self._log, message.snapshot.index
        if log.holds(index, message.snapshot.term):
            self._tell(sender, Appended(self.term, message.number, True, index, 0))
            self._decide(index)
            return
        here, snapshot = self._pieces.add(message)
        if snapshot is None:
            self._tell(sender, Installed(self.term, message.number, index, here))
            return
        if log.last >= index:
            # What stands there is another entry, and all after it goes with it.
            self._effects.append(KeepLog((Entry(index, 0, b""),)))
        log.restore(snapshot)
        self._effects += [KeepSnapshot(snapshot), Restored(snapshot)]
        self._tell(sender, Appended(self.term, message.number, True, index, 0))

    def _decide(self, upto: int) -> None:
        log = self._log
        if upto > log.commit:
            self._effects += map(Decided, log.between(log.commit, upto))
            log.commit = upto

    # Leaders

    def _count(self, now_ms: int) -> None:
        """Go on with a ballot that is won: from the trial to the vote, from there to the lead."""
        ballot = self._election.ballot
        if ballot is None or not self._election.is_won:
            return
        if ballot.is_trial:
            self._effects += self._election.call(now_ms, is_trial=False)
            self._count(now_ms)
            return
        self._election.led_by(self._own, self.term, now_ms)
        self._election.due_ms = now_ms + BEAT_MS
        self._heard = dict.fromkeys(self.voters, now_ms)
        self._leading = Leading(self._own, self.term, self._log)
        self._add(self._leading, b"")

    def _answered(self, sender: NodeKey, answer: Appended | Installed) -> None:
        if answer.term > self.term:
            self._election.see(answer.term)
        elif self._leading is not None and answer.term == self.term:
            if isinstance(answer, Appended):
                self._effects += self._leading.appended(sender, answer)
            else:
                self._effects += self._leading.installed(sender, answer)
            self._advance(self._leading)

    def _add(self, leading: Leading, command: bytes) -> int:
        entry = Entry(self._log.last + 1, self.term, command)
        self._log.append((entry,))
        self._effects += [*leading.spread(), KeepLog((entry,))]
        self._advance(leading)
        return entry.index

    def _advance(self, leading: Leading) -> None:
        """
        Decide what a majority has, and do what has waited for that.

        The others hear of it with the next entry or beat: nobody waits for them to know it.
        """
        self._decide(leading.decided())
        self._effects += leading.spread()
        if self._heir is not None and leading.followers[self._heir[0]].match == self._log.last:
            self._tell(self._heir[0], TakeOver(self.term))
