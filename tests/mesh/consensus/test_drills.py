"""Seeded bugs produce non-linearizable histories, which the checker must detect.

Each scenario runs with and without the bug; without it, the checker finds nothing.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mesh.consensus import Append, NotLeader, SendMessage
from mesh.consensus.leader import APPEND_BYTES_MAX, LeaderState
from tests.mesh.consensus.claims import Call, Command, Tasks
from tests.mesh.consensus.group import A, B, C, D, E, Group
from tests.mesh.consensus.linearizability import is_linearizable


class Desk:
    """Claims a single task through chosen voters, and records the responses."""

    def __init__(self, group: Group) -> None:
        self.group = group
        self.calls: list[Call] = []
        self._claims: list[tuple[Call, bytes, int, bytes]] = []

    def claim(self, node: bytes, *, size: int = 0) -> None:
        number = len(self.calls) + 1
        command = f"{number} claim 0 {number}".encode().ljust(size)
        try:
            index = self.group.propose(node, command)
        except NotLeader:
            return
        call = Call(Command("claim", 0, number), self.group.now)
        self.calls.append(call)
        self._claims.append((call, node, index, command))

    def wait(self, ms: int) -> None:
        """Advance the clock, and answer the claims that their voters have committed."""
        for _ in range(ms):
            self.group.run(1)
            for call, node, index, command in self._claims:
                decided = self.group.nodes[node].decided
                if call.answered is None and decided[index - 1 : index] == [command]:
                    call.answered, call.answer = self.group.now, self._holder(node, index)

    def _holder(self, node: bytes, upto: int) -> int:
        tasks = Tasks()
        for command in self.group.nodes[node].decided[:upto]:
            tasks.apply(command)
        return tasks.holders.get(0, 0)


def votes_not_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Group, "keeps_votes", False)


def twice_in_a_term(desk: Desk) -> None:
    """B votes for A, restarts, and gets a vote request from C in the same term."""
    group = desk.group
    group.is_lost = lambda sender, tell: C in {sender, tell.to} or isinstance(tell.message, Append)
    group.elect(A)
    group.start(B)
    group.is_lost = lambda sender, tell: {sender, tell.to} == {A, C}
    group.elect(C)
    desk.claim(A)
    desk.wait(10)
    desk.claim(C)
    desk.wait(10)


def earlier_terms_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    def commit_index(self: LeaderState) -> int:
        matches = {node: each.match for node, each in self.followers.items()}
        return max(self._majority(matches, own=self._log.last), self._log.commit)

    monkeypatch.setattr(LeaderState, "commit_index", commit_index)


def figure_8(desk: Desk) -> None:
    """The Raft paper's figure 8: an old term's entry is on a majority, yet is overwritten."""
    group = desk.group
    group.elect(A)
    group.is_lost = lambda _sender, tell: tell.to in {C, D, E}
    # Large enough to be sent alone, without the first entry of the next term.
    desk.claim(A, size=APPEND_BYTES_MAX)
    desk.wait(2)
    group.start(A)
    group.is_lost = lambda sender, tell: bool({A, B} & {sender, tell.to}) or _has_entries(tell)
    group.elect(E)
    desk.claim(E)
    group.start(E)
    group.is_lost = lambda sender, tell: E in {sender, tell.to} or _has_entries(tell, term=3)
    group.elect(A)
    desk.wait(250)
    group.is_lost = lambda sender, tell: A in {sender, tell.to}
    group.elect(E)
    desk.claim(E)
    desk.wait(10)


def _has_entries(tell: SendMessage, term: int = 0) -> bool:
    message = tell.message
    return isinstance(message, Append) and any(entry.term >= term for entry in message.entries)


DRILLS = {
    "votes not kept": (votes_not_kept, twice_in_a_term, (A, B, C)),
    "commit without the own term": (earlier_terms_counted, figure_8, (A, B, C, D, E)),
}


@pytest.mark.parametrize("name", DRILLS)
def test_seeded_bug_is_detected(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant, scenario, voters = DRILLS[name]
    plant(monkeypatch)
    assert not is_linearizable(send(scenario, voters))


@pytest.mark.parametrize("name", DRILLS)
def test_same_scenario_passes_without_the_bug(name: str) -> None:
    _, scenario, voters = DRILLS[name]
    assert is_linearizable(send(scenario, voters))


def send(scenario: Callable[[Desk], None], voters: tuple[bytes, ...]) -> list[Call]:
    desk = Desk(Group(*voters))
    scenario(desk)
    assert any(call.answered is not None for call in desk.calls)
    return desk.calls
