"""Above sixteen nodes, links settle, no task starts twice, and a rate holds."""

import pytest

from mesh.gossip.limits import CROSS_REGION_GRACE_MS, REVIEW_MS
from tests.fleet import trials
from tests.fleet.fleet import SHAPES, Options, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


def assert_each_once(figures):
    assert (figures["twice"], figures["again"], figures.get("undone", 0)) == (0, 0, 0), figures


async def idle_beyond_the_grace(fleet):
    """Links between regions are reviewed only after their grace."""
    return await trials.idle(fleet, seconds=(CROSS_REGION_GRACE_MS + 2 * REVIEW_MS) // 1000)


def assert_links_stay(figures):
    assert (figures["unlinked"], figures["connections"]) == (0, 0), figures


def test_twenty_workers_keep_their_hub_and_start_each_task_once(tmp_path):
    async def program(fleet):
        connections = fleet.network.counts["connections"]
        assert_each_once(await trials.trickle(fleet, tasks=5))
        assert fleet.network.counts["connections"] == connections
        assert len(fleet.machines[0].m.hellos()) == 20

    run(Options("hub", 21, jobs=1, settle_s=3), tmp_path, program)


@pytest.mark.parametrize("is_ephemeral", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_members_of_other_regions_keep_their_only_link(tmp_path, is_ephemeral):
    options = Options("outposts", 18, jobs=1, settle_s=1, is_ephemeral=is_ephemeral)
    assert_links_stay(run(options, tmp_path, idle_beyond_the_grace))


@pytest.mark.slow
@pytest.mark.parametrize("shape", [shape for shape in SHAPES if SHAPES[shape] == 1])
def test_no_link_to_a_single_hub_closes(tmp_path, shape):
    options = Options(shape, 30, jobs=1, settle_s=1, is_ephemeral=False)
    assert_links_stay(run(options, tmp_path, idle_beyond_the_grace))


def test_seventeen_nodes_in_regions_share_a_rate_and_use_it(tmp_path):
    async def program(fleet):
        figures = await trials.rate(fleet, periods=4)
        assert_each_once(figures)
        assert 0.8 <= figures["starts_over_rate"] <= 1.05, figures
        assert figures["machines"] >= 12, figures

    run(Options("regions", 17, jobs=1, settle_s=1), tmp_path, program)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [4, 17, 48])
@pytest.mark.parametrize("shape", SHAPES)
def test_without_faults_no_task_starts_twice(tmp_path, shape, nodes):
    async def program(fleet):
        assert_each_once(await trials.batch(fleet, rounds=2))

    run(Options(shape, nodes, jobs=1, settle_s=3), tmp_path, program)


@pytest.mark.slow
def test_a_limit_on_agents_holds_in_regions(tmp_path):
    figures = run(Options("regions", 17, settle_s=3), tmp_path, trials.slots)
    assert_each_once(figures)
    assert figures["most_at_once"] == 4
