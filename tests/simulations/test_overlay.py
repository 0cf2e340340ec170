"""Every overlay is connected, has no duplicate links, and depends only on the seed."""

from random import Random

import pytest

from simulations.overlay import OVERLAYS, edges_of


@pytest.mark.parametrize("count", [2, 3, 4, 7, 15, 60])
@pytest.mark.parametrize("name", sorted(OVERLAYS))
def test_overlay_is_connected(name: str, count: int) -> None:
    edges = OVERLAYS[name](count, Random(5))
    assert all(first != second and {first, second} <= set(range(count)) for first, second in edges)
    assert len({frozenset(edge) for edge in edges}) == len(edges)
    reached, waiting = {0}, [0]
    while waiting:
        here = waiting.pop()
        near = {
            first + second - here for first, second in edges if here in (first, second)
        } - reached
        reached |= near
        waiting += near
    assert reached == set(range(count))


def test_seeds_produce_every_overlay() -> None:
    drawn = [edges_of("drawn", 9, seed) for seed in range(60)]
    assert None in drawn
    assert drawn == [edges_of("drawn", 9, seed) for seed in range(60)]
    assert {8, 18} <= {len(edges) for edges in drawn if edges is not None}
