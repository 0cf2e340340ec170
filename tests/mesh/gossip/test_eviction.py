"""Eviction at the connection limit: the least useful link goes, and the newest on ties."""

from __future__ import annotations

from random import Random

import pytest

from mesh.gossip import views
from mesh.gossip.limits import CROSS_REGION_GRACE_MS, FULL_MS, LINKS_KEPT_MAX, VIEW_MIN
from mesh.gossip.targets import Target
from mesh.gossip.views import LinkInfo, surplus
from simulations.overlay import chosen
from simulations.spread import links_of
from simulations.world import World
from tests.mesh.gossip.overlays import is_connected

NOW_MS = 100_000
#: Scaled-down limits, with which eight nodes are a large mesh.
MOST = 4
SMALL = {"ALL_PAIRS_MAX": 4, "VIEW_MIN": 2, "VIEW_MAX": 3, "DENSE_MIN": 3, "LINKS_KEPT_MAX": MOST}


def held(region: str, *, is_urgent: bool = False, since_ms: int = NOW_MS) -> LinkInfo:
    return LinkInfo(b"", region, since_ms, is_urgent=is_urgent)


def gone(*links: LinkInfo, needed: set[int] | None = None) -> list[int]:
    return surplus(dict(enumerate(links)), needed or set(), own_region="eu", now_ms=NOW_MS)


def test_node_below_the_limit_keeps_all_links() -> None:
    assert gone(*[held("asia")] * LINKS_KEPT_MAX) == []


def test_full_node_drops_the_caller_without_cascading_evictions() -> None:
    assert gone(*[held("eu")] * (LINKS_KEPT_MAX + 2)) == [LINKS_KEPT_MAX + 1, LINKS_KEPT_MAX]


def test_link_that_no_gateway_needs_is_evicted_first() -> None:
    links = [held("asia"), *[held("eu")] * LINKS_KEPT_MAX]
    assert gone(*links) == [0]
    assert gone(*links, needed={0}) == [LINKS_KEPT_MAX]


def test_only_link_to_a_region_outlasts_local_links() -> None:
    near, far = [held("eu")] * VIEW_MIN, [held(f"r{n}") for n in range(LINKS_KEPT_MAX)]
    links = near + far[: LINKS_KEPT_MAX - VIEW_MIN + 1]
    needed = set(range(VIEW_MIN, len(links)))
    assert gone(*links, needed=needed) == [VIEW_MIN - 1]
    second = [*links[:-1], held("r0")]
    assert gone(*second, needed=needed) == [len(second) - 1], "another one goes to that region"


def test_new_member_is_admitted_with_a_grace_period() -> None:
    links = [held("eu")] * LINKS_KEPT_MAX
    assert gone(*links, held("asia", is_urgent=True)) == [LINKS_KEPT_MAX - 1]
    assert gone(held("asia", is_urgent=True), *links) == [LINKS_KEPT_MAX]
    settled = held("asia", is_urgent=True, since_ms=NOW_MS - CROSS_REGION_GRACE_MS)
    assert gone(settled, *links) == [0]


def test_full_peer_is_temporarily_dialled_last() -> None:
    target = Target(b"", 0)
    target.disconnected(0, FULL_MS, Random(1))
    assert not target.is_full(FULL_MS), "they had been linked for long"
    target.disconnected(NOW_MS - 1, NOW_MS, Random(1))
    assert target.is_full(NOW_MS)
    assert not target.is_full(NOW_MS + FULL_MS)


@pytest.mark.full
def test_links_settle_within_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Covers a simultaneous start, and reconnection after half of the nodes crash."""
    for name in SMALL.keys() & vars(views).keys():
        monkeypatch.setattr(views, name, SMALL[name])
    world = World(1, beat_ms=2_000)
    world.spawn(16, regions=("eu", "asia"), edges=chosen(16, Random(1)), is_open=True)
    for _ in range(2):
        world.run(until_s=world.now_s + 20)
        assert world.run_until(
            lambda: max(len(links_of(host)) for host in world.up) <= MOST, within_s=60
        )
        assert is_connected(world)
        for host in world.up[::2]:
            host.die(is_power_loss=True)
