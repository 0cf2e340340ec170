"""Counters: reset semantics and the join of totals."""

from crdt.counters import Counter, PNCounter


def test_reset_spares_a_concurrent_increment() -> None:
    base = Counter().increment(replica=b"x", amount=5)
    reset = base.join(base.reset())
    # The same replica increments concurrently; its first increment is still removed.
    counted = base.join(base.increment(replica=b"x", amount=-2))
    assert (reset.value, counted.value, reset.join(counted).value) == (0, 3, -2)


def test_totals_of_a_replica_do_not_add_up_twice() -> None:
    up = PNCounter().increment(replica=b"x", amount=2)
    more = up.join(up.increment(replica=b"x", amount=3))
    assert up.join(more).join(up).value == 5


def test_zero_increment_is_bottom() -> None:
    assert PNCounter().increment(replica=b"x", amount=0) == PNCounter()
    down = PNCounter().increment(replica=b"x", amount=-4)
    assert (down.value, dict(down.totals)) == (-4, {b"x": (0, 4)})


def test_delta_omits_totals_that_the_other_side_has() -> None:
    here = PNCounter({b"x": (3, 5), b"y": (7, 1), b"z": (2, 2)})
    there = PNCounter({b"x": (3, 2), b"y": (4, 1), b"z": (2, 2)})
    assert here.delta_since(there) == PNCounter({b"x": (0, 5), b"y": (7, 0)})
