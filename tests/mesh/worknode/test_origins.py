"""Origin path walks match a naive walk and use bounded caches."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from mesh.worknode.state import origins as module
from mesh.worknode.state.origins import Origin, Origins, Stops

pytestmark = pytest.mark.full


ROOT = bytes(16)
TOP = frozenset({ROOT})


def name(number: int) -> bytes:
    return number.to_bytes(16, "big")


def below(parent: int) -> Origin:
    return Origin(name(parent), 1, b"key")


def chain(depth: int) -> dict[bytes, Origin]:
    """Return origins 1 to *depth*, each below the previous one and the first below the root."""
    return {name(number): below(number - 1) for number in range(1, depth + 1)}


class Counting(dict[bytes, Origin]):
    """A mapping of origins that counts its lookups."""

    looked_up = 0

    def get(self, key: bytes, default: object = None) -> object:  # type: ignore[override]
        self.looked_up += 1
        return super().get(key, default)


def naive(origins: Origins, node: bytes, stop: frozenset[bytes]) -> tuple[bool, bytes | None]:
    while node not in stop:
        if node == ROOT:
            return False, None
        if node not in origins.of:
            return False, node
        node = origins.of[node].parent
    return True, None


@pytest.mark.parametrize("seed", range(20))
def test_a_walk_ends_where_the_naive_one_does(seed: int) -> None:
    random = Random(seed)
    known = {}
    for number in range(1, 400):
        # Mostly chains, so that walks are long.
        parent = number - 1 if random.random() < 0.97 else random.randrange(number)
        known[name(number)] = below(parent)
    order = list(known)
    random.shuffle(order)
    origins = Origins(ROOT, {})
    of = origins.of
    assert isinstance(of, dict)
    stops = Stops({ROOT})
    scopes = [
        frozenset(random.sample(order, random.randrange(1, 4))) | random.choice((TOP, frozenset()))
        for _ in range(4)
    ]
    for node in order:
        of[node] = known[node]
        if random.random() < 0.02:
            stops.add(random.sample(order, 2), origins)
        for queried in random.sample(order, 5):
            for stop in scopes:
                assert origins.missing_ancestor(queried, stop) == naive(origins, queried, stop)
            result = stops.missing_ancestor(queried, origins)
            assert result == naive(origins, queried, frozenset(stops.nodes))


def test_chain_longer_than_the_cache_is_walked_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: a chain of 270,000 was walked in full for each query, taking 130 ms."""
    monkeypatch.setattr(module, "_ENDS_MAX", 300)
    depth = 9_000
    origins = Origins(ROOT, Counting(chain(depth)))
    assert isinstance(origins.of, Counting)
    for _ in range(1_000):
        assert origins.missing_ancestor(name(depth), TOP) == (True, None)
    assert origins.of.looked_up < depth + 100 * 1_000


@pytest.mark.parametrize("pick", [lambda n, _: n, lambda n, end: end + 1 - n, None])
def test_chain_cost_is_linear_wherever_walks_begin(
    pick: Callable[[int, int], int] | None,
) -> None:
    depth, random = 4_000, Random(1)
    origins = Origins(ROOT, Counting(chain(depth)))
    assert isinstance(origins.of, Counting)
    for number in range(1, depth + 1):
        origins.missing_ancestor(
            name(pick(number, depth) if pick else random.randint(1, depth)), TOP
        )
    assert origins.of.looked_up < 80 * depth
    assert sum(map(len, origins._ends.values())) <= depth // 15


def test_chain_learned_bottom_up_is_not_walked_per_origin() -> None:
    depth, random = 4_000, Random(1)
    origins = Origins(ROOT, Counting())
    assert isinstance(origins.of, Counting)
    for number in range(depth, 0, -1):
        origins.of[name(number)] = below(number - 1)
        missing = (True, None) if number == 1 else (False, name(number - 1))
        for queried in (depth, random.randint(number, depth)):
            assert origins.missing_ancestor(name(queried), TOP) == missing
    assert origins.of.looked_up < 2 * 80 * depth


@pytest.mark.parametrize("width", [1, 64])
def test_cache_is_bounded_for_ever_new_targets(monkeypatch: pytest.MonkeyPatch, width: int) -> None:
    monkeypatch.setattr(module, "_ENDS_MAX", 1_000)
    origins = Origins(ROOT, chain(200))
    for number in range(1_000):
        stop = frozenset(name(10_000 + number * width + at) for at in range(width))
        origins.missing_ancestor(name(200), stop)
        cached = sum(len(stop) + len(ends) for stop, ends in origins._ends.items())
        assert cached <= 1_000 + width + 20
        assert len(origins._ends) <= 260


def test_cache_is_bounded_for_growing_stop_sets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "_ENDS_MAX", 100)
    origins, stops = Origins(ROOT, chain(9_000)), Stops({ROOT})
    for number in range(40, 9_001, 40):
        assert stops.missing_ancestor(name(number), origins) == (True, None)
        assert len(stops.ends) <= 120
    assert not origins._ends


def test_added_stop_ends_walks_that_passed_it() -> None:
    origins, stops = Origins(ROOT, chain(200)), Stops(set())
    assert stops.missing_ancestor(name(200), origins) == (False, None)
    stops.add([name(100)], origins)
    assert stops.missing_ancestor(name(200), origins) == (True, None)


def test_known_or_uncreated_stops_keep_the_cache() -> None:
    origins, stops = Origins(ROOT, chain(200)), Stops({name(100)})
    assert stops.missing_ancestor(name(200), origins) == (True, None)
    before = dict(stops.ends)
    assert before
    stops.add([name(100), name(1_000)], origins)
    assert stops.ends == before
    assert stops.nodes == {name(100), name(1_000)}


@pytest.mark.parametrize("seed", range(8))
def test_far_below_all_scopes_a_walk_ends_where_the_naive_one_does(seed: int) -> None:
    """The deepest scope that a grant can have is 512 levels below the root."""
    random, depth = Random(seed), 1_500
    known = chain(depth)
    numbers = list(range(1, depth + 1))
    if seed % 2:
        # Learned in pieces, so that many walks end in between.
        random.shuffle(numbers)
    origins = Origins(ROOT, {})
    assert isinstance(origins.of, dict)
    stops = Stops({ROOT})
    for at, number in enumerate(numbers):
        origins.of[name(number)] = known[name(number)]
        if at % 10 and at < depth - 50:
            continue
        scopes = [frozenset({name(512)}), frozenset({name(random.randint(1, 512))}), TOP]
        if random.random() < 0.1:
            stops.add(scopes[1], origins)
        queried = name(random.choice((number, depth, random.randint(1, depth))))
        for stop in scopes:
            assert origins.missing_ancestor(queried, stop) == naive(origins, queried, stop)
        result = stops.missing_ancestor(queried, origins)
        assert result == naive(origins, queried, frozenset(stops.nodes))


@pytest.mark.full
def test_a_long_chain_is_not_walked_for_each_set_of_scopes() -> None:
    """Regression: each grant with its own scopes cost 100 ms below a chain of 100,000 items."""
    depth, grants = 20_000, 200
    origins, stops = Origins(ROOT, Counting(chain(depth))), Stops({ROOT})
    assert isinstance(origins.of, Counting)
    for number in range(1, grants + 1):
        assert origins.missing_ancestor(name(depth), frozenset({name(number)})) == (True, None)
        stops.add([name(number)], origins)
        assert stops.missing_ancestor(name(depth), origins) == (True, None)
    assert origins.of.looked_up < depth + 2 * 1_000 * grants
