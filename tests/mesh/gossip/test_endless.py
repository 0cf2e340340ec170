"""Time limits on pinned branches for which a peer fabricates endless headers."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from capability.entry import Entry
from capability.frontier import FrontierRow
from mesh.core.effects import Effect
from mesh.core.inputs import Now
from mesh.gossip.limits import (
    BISECTIONS_MAX,
    BRANCH_WALK_MS_MAX,
    BRANCH_WALK_MS_MIN,
    HEADERS_MAX,
)
from mesh.gossip.messages import GetById, GetHeaders, Headers, Rows
from mesh.gossip.reconcile import Reconcile
from mesh.gossip.session import Session
from tests.mesh.gossip.liar import PEER, ROOT, logged, ready, sent
from tests.mesh.gossip.world import MESH, FakeReplica, chain, name

PROOF = b"p" * 32
SHORT = chain(name("somebody"), 3)
#: Too long to be fetched in these tests.
ENDLESS = chain(name("a liar"), 1_000)


class Pinned(FakeReplica):
    """A replica in which every log has forked at its start, and every head is pinned."""

    def row(self, author: bytes, lane: int) -> FrontierRow:
        return FrontierRow(author, lane, 0, MESH, PROOF)

    def awaits(self, row: FrontierRow) -> bool:
        return True

    def expect(self, ids: Sequence[bytes]) -> None:
        pass


def begun(*branches: Sequence[Entry]) -> tuple[Reconcile, list[Effect]]:
    """Return a state machine that learned of these branches at 0 ms, and its requests."""
    machine, exchange = ready(Pinned())
    tips = sorted((b[-1] for b in branches), key=lambda entry: entry.header.author)
    rows = tuple(FrontierRow(e.header.author, 1, e.header.seq, e.id, PROOF) for e in tips)
    return machine, machine.handle(1, Rows(exchange, b"", 0, True, rows), Now(0, 0)).effects


def walk(
    machine: Reconcile, effects: list[Effect], branch: Sequence[Entry], *, step_ms: int
) -> tuple[int, list[Effect]]:
    """Answer header requests every *step_ms*. Return the end time and the last effects."""
    at = 0
    while True:
        (asked,) = sent(effects)
        if not isinstance(asked, GetHeaders) or asked.author != branch[0].header.author:
            return at, effects
        at += step_ms
        headers = tuple(branch[seq - 1].signed_header for seq in asked.seqs)
        effects = machine.handle(
            1, Headers(asked.request, asked.author, asked.lane, headers), Now(at, at)
        ).effects


def test_endless_branch_is_abandoned_for_waiting_ones() -> None:
    """The peer's responses are timely and well-formed, so only the time limit stops it."""
    assert ENDLESS[0].header.author < SHORT[0].header.author
    machine, effects = begun(ENDLESS, SHORT)
    at, effects = walk(machine, effects, ENDLESS, step_ms=BRANCH_WALK_MS_MIN // 6)
    assert at == BRANCH_WALK_MS_MIN
    assert logged(effects) == ["repair.no_branch"]
    (asked,) = sent(effects)
    assert isinstance(asked, GetHeaders)
    assert asked.author == SHORT[0].header.author
    headers = tuple(entry.signed_header for entry in SHORT)
    effects = machine.handle(
        1, Headers(asked.request, asked.author, asked.lane, headers), Now(at, at)
    ).effects
    assert [type(message) for message in sent(effects)] == [GetById]


def test_finite_branch_is_fetched_however_late() -> None:
    """The time limit is checked only when another request for headers is needed."""
    branch = ENDLESS[: 2 * HEADERS_MAX]
    machine, effects = begun(branch)
    at, effects = walk(machine, effects, branch, step_ms=BRANCH_WALK_MS_MIN - 1)
    assert at == 2 * (BRANCH_WALK_MS_MIN - 1)
    assert [type(message) for message in sent(effects)] == [GetById]


def test_link_compares_again_after_an_endless_branch() -> None:
    machine, effects = begun(ENDLESS)
    at = 0
    while (asked := [m for m in sent(effects) if isinstance(m, GetHeaders)]) != []:
        at += 5_000
        headers = tuple(ENDLESS[seq - 1].signed_header for seq in asked[0].seqs)
        effects = machine.handle(
            1, Headers(asked[0].request, asked[0].author, 1, headers), Now(at, at)
        ).effects
    (status,) = machine.status()
    assert at == BRANCH_WALK_MS_MIN
    assert machine.deadline is not None
    assert machine.deadline <= at + 20_000
    assert not status.in_sync


def test_timed_out_branch_is_requeued_last_with_double_the_time() -> None:
    session = Session(1, PEER, 0)
    slow, other = (1, b"a"), (1, b"b")
    given = []
    for attempt in range(12):
        for key in (slow, other):
            session.add_branch(key, (9, ROOT))
        keys = [session.next_branch(0).key for _ in range(2)]
        assert keys == ([other, slow] if attempt else [slow, other])
        session.add_branch(slow, (9, ROOT))
        given.append(session.next_branch(0).until_ms)
        session.branch_timed_out(slow)
    assert given[:3] == [BRANCH_WALK_MS_MIN << attempt for attempt in range(3)]
    assert given[-1] == BRANCH_WALK_MS_MAX


@pytest.mark.parametrize("beyond", [0, 1])
def test_slow_branch_table_is_bounded(beyond: int) -> None:
    session = Session(1, PEER, 0)
    for number in range(BISECTIONS_MAX + beyond):
        session.branch_timed_out((1, number.to_bytes(32, "big")))
    assert len(session.branch_timeouts) == BISECTIONS_MAX
    assert ((1, bytes(32)) in session.branch_timeouts) is not bool(beyond)
