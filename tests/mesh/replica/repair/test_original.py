"""A restored home tells its running original from entries that a fast clock has dated ahead."""

import pytest

from crdt.hlc import milliseconds, pack
from mesh.core.inputs import Now
from mesh.replica.repair.original import QUIET_MS, OriginalWatch
from mesh.replica.repair.recovery import ORIGINAL_RUNNING, WAIT_FOR_ONE
from tests.mesh.replica.raw_writer import put
from tests.mesh.replica.repair.recovering import RecoveringHome

PEER = b"p" * 32


class RestoredHome(RecoveringHome):
    """All times are in ms since the restore."""

    def __init__(self):
        super().__init__(WAIT_FOR_ONE)
        self.restored_ms = milliseconds(self.own.header.hlc) + 1_000
        self.recovery.original = OriginalWatch.since(self.restored_ms)

    def written(self, dated_ms, counter=0):
        stamp = pack(self.restored_ms + dated_ms, counter)
        return self.own_writer.data(put(self.harness.task, "f", dated_ms), hlc=stamp)

    def receives(self, *entries):
        self.harness.node.receive(list(entries))
        self.recovery.note(PEER, (None, entries[-1].signed_header))

    def state_at(self, at_ms):
        self.recovery.watch_original(Now(wall_ms=self.restored_ms + at_ms, mono_ms=at_ms))
        if self.recovery.is_over():
            return "writes"
        return "refuses" if self.recovery.explain(()) == ORIGINAL_RUNNING else "waits"


@pytest.fixture
def home():
    return RestoredHome()


@pytest.mark.parametrize(("dated_ms", "state"), [(-1, "writes"), (0, "writes"), (1, "refuses")])
def test_an_entry_from_the_originals_own_clock_is_judged_by_its_date(home, dated_ms, state):
    home.receives(home.written(dated_ms))
    assert home.state_at(500) == home.state_at(500 + 2 * QUIET_MS) == state


@pytest.mark.parametrize(
    ("counter", "arrives_ms"),
    [(3, 1_000), (3, 90_000), (0, 1_000)],
    ids=["a peer's clock", "a peer's clock, long ago", "its own clock"],
)
def test_an_entry_that_was_dated_ahead_delays_the_first_write(home, counter, arrives_ms):
    home.receives(home.written(40_000, counter))
    assert home.state_at(arrives_ms) == home.state_at(arrives_ms + QUIET_MS - 1) == "waits"
    assert "30 s without a write" in home.recovery.explain(())
    assert home.recovery.due_ms == arrives_ms + QUIET_MS
    assert home.state_at(arrives_ms + QUIET_MS) == "writes"


def test_no_entry_is_overlooked_between_two_looks(home):
    assert home.state_at(0) == "waits"
    home.receives(home.written(1))
    assert not home.recovery.is_over()


def test_a_head_in_the_future_excuses_the_earlier_entries_before_it_arrives(home):
    earlier, last = home.written(1_000), home.written(140_000)
    home.harness.node.receive([earlier])
    home.recovery.note(PEER, (None, last.signed_header))
    assert home.state_at(2_000) == "waits"
    home.receives(last)
    assert home.state_at(2_000 + QUIET_MS) == "writes"


def test_an_original_that_goes_on_writing_under_a_fast_clock_keeps_the_home_waiting(home):
    for at_ms in range(0, 10 * QUIET_MS, QUIET_MS - 1):
        home.receives(home.written(at_ms + 40_000, counter=1))
        assert home.state_at(at_ms) == "waits"


def test_one_entry_from_its_own_clock_betrays_the_original_among_others(home):
    home.receives(home.written(1_000, counter=1), home.written(2_000), home.written(3_000, 1))
    assert home.state_at(4_000) == "refuses"
