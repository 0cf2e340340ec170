"""The queue of new members at a member that sends its state."""

from __future__ import annotations

import random
from collections import Counter, defaultdict

import pytest

from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.core.ports import Peer
from mesh.engine.hello import FEATURES
from mesh.replica.bootstrap import sender
from mesh.replica.bootstrap.sender import (
    KEEPALIVE_MS,
    STALLED_MS,
    TRANSFERS_MAX,
    BootstrapData,
    BootstrapSender,
    RangeRequest,
)
from tests.mesh.replica.scenario import Scenario

STATE, LOG = RangeRequest(0, 0), RangeRequest(0, 1)
EMPTY, FIRST, END = BootstrapData(b"", False), BootstrapData(b"a", False), BootstrapData(b"", True)


class Source:
    """A sender whose streams have the parts a, b and c, and what it has sent on each link."""

    def __init__(self) -> None:
        self.machine = BootstrapSender(Scenario().node.replica, self, lambda it: it, self._pin)
        self.sent: dict[int, list[BootstrapData]] = defaultdict(list)
        self.pinned_ms: dict[int, int] = {}
        self.now = Now(0, 0)

    def export_state(self, *_: object):
        yield b"abc"

    export_log = export_state

    def _pin(self, key: bytes, now: Now) -> list[Effect]:
        self.pinned_ms[key[0]] = now.mono_ms
        return []

    def _note(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self.sent[effect.link].append(effect.data)

    def connect(self, *links: int, request: RangeRequest = STATE) -> None:
        for link in links:
            self.machine.ready(link, Peer(bytes([link]) * 32, FEATURES, ()), self.now)
            self.ask(link, request)
            assert self.sent.pop(link) == [EMPTY]
            self.ask(link, request)

    def ask(self, link: int, request: RangeRequest = STATE) -> None:
        self._note(self.machine.handle(link, request, self.now))

    def wait(self, ms: int) -> None:
        self.now = Now(self.now.mono_ms + ms, 0)
        self._note(self.machine.tick(self.now))
        assert self.machine.deadline is None or self.machine.deadline > self.now.mono_ms


@pytest.fixture
def busy(monkeypatch: pytest.MonkeyPatch) -> Source:
    """A source at its limit, at which 10 and 11 wait."""
    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    monkeypatch.setattr(sender, "PART_BYTES", 1)
    source = Source()
    source.connect(*range(TRANSFERS_MAX), 10, 11)
    return source


def test_waiting_members_begin_in_order_when_a_transfer_ends_or_breaks(busy: Source) -> None:
    assert busy.sent[10] == busy.sent[11] == []
    for _ in range(3):
        busy.ask(0)
    assert (busy.sent[0][-1], busy.sent[10], busy.sent[11]) == (END, [FIRST], [])
    busy.machine.closed(1)
    busy.wait(0)
    assert busy.sent[11] == [FIRST]


def test_a_waiting_member_hears_from_the_source_and_keeps_its_link(busy: Source) -> None:
    busy.wait(KEEPALIVE_MS)
    busy.ask(10)
    assert busy.sent[10] == [EMPTY]
    assert busy.pinned_ms[0] == busy.pinned_ms[10] == KEEPALIVE_MS


def test_a_stalled_transfer_holds_up_no_other_and_can_go_on(busy: Source) -> None:
    busy.wait(STALLED_MS)
    assert busy.sent[10] == busy.sent[11] == [FIRST]
    busy.ask(0)
    assert busy.sent[0][-1].data == b"b"
    busy.wait(STALLED_MS)
    assert busy.machine.deadline is None


def test_states_and_logs_wait_in_separate_queues(busy: Source) -> None:
    busy.connect(20, request=LOG)
    assert busy.sent[20] == [FIRST]


def test_a_source_that_can_no_longer_serve_ends_the_wait(busy: Source) -> None:
    busy.machine.replica.entry_store.unverified_n = 1
    busy.wait(STALLED_MS)
    assert busy.sent[10] == [END]


@pytest.mark.parametrize("seed", range(10))
def test_every_member_that_stays_gets_the_whole_stream(busy: Source, seed: int) -> None:
    chance, answered = random.Random(seed), Counter[int]()
    busy.connect(*range(12, 30))
    links = list(busy.machine.peers)
    while links:
        link = chance.choice(links)
        if END in busy.sent[link]:
            assert b"".join(part.data for part in busy.sent[link]) == b"abc"
            links.remove(link)
        elif chance.random() < 0.02:
            busy.machine.closed(link)
            links.remove(link)
        elif answered[link] < len(busy.sent[link]):
            answered[link] += 1
            busy.ask(link)
        busy.wait(chance.randrange(50))
        running = [it for it in links if FIRST in busy.sent[it] and END not in busy.sent[it]]
        assert len(running) <= TRANSFERS_MAX
        assert busy.now.mono_ms < 60_000
