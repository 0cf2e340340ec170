"""The search finds no violation, on a few seeds in this process and on many in their own."""

from __future__ import annotations

import json

import pytest

from tests.search.features import FEATURES
from tests.search.running import play, search
from tests.search.scenarios import draw_scenario
from tests.search.shrinking import shrink

SEEDS_PER_CASE = 25


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_seed_has_no_violation(seed):
    outcome = play(draw_scenario(seed))
    assert outcome.violations == []
    assert outcome.history["stored"]


@pytest.mark.slow
@pytest.mark.parametrize("first", range(101, 401, SEEDS_PER_CASE))
def test_hundreds_of_seeds_have_no_violation(first):
    search(first, first + SEEDS_PER_CASE - 1)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(2_001, 3_001, 200))
def test_payments_below_a_majority_have_no_violation(first):
    search(first, first + 199, "--with=Majority", "--with=Once", "--with=RoughFaults")


@pytest.mark.slow
@pytest.mark.parametrize("more", [[], ["--only=Majority"]], ids=["founder", "majority"])
def test_programs_that_pay_in_many_ways_have_no_violation(more):
    search(155_001, 155_100, "--only=Orders", *more)


@pytest.mark.full
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(255_026, id="card after voucher"),
        pytest.param(455_133, id="voucher beside a hook"),
        pytest.param(455_208, id="across a split"),
        pytest.param(455_234, id="grandchild"),
        pytest.param(655_062, id="restart"),
        pytest.param(755_460, id="other inputs across a split"),
    ],
)
def test_each_order_is_paid_exactly_once(seed):
    search(seed, seed, "--only=Orders")


@pytest.mark.parametrize(
    "last", [pytest.param(2, marks=pytest.mark.full), pytest.param(100, marks=pytest.mark.slow)]
)
def test_no_child_escapes_its_parents_limits_or_outlasts_its_refund(last):
    search(900_001, 900_000 + last, "--only=Families")


@pytest.mark.slow
def test_new_scenarios_have_no_violation(campaign):
    for seed in campaign():
        search(10 * seed, 10 * seed + 9)


def test_a_scenario_is_json_that_its_seed_repeats():
    for seed in range(50):
        assert json.loads(json.dumps(draw_scenario(seed))) == draw_scenario(seed)


def test_a_focused_scenario_has_just_its_features_and_what_they_need():
    for seed in range(20):
        assert set(draw_scenario(seed, ["Outage"])["features"]) == {"Majority", "Outage"}


def test_the_slow_tier_has_every_feature():
    drawn = {name for seed in range(101, 401) for name in draw_scenario(seed)["features"]}
    assert drawn == set(FEATURES) - {"Batches", "Bills"}, "those two have test files of their own"


def test_shrinking_leaves_only_what_the_failure_needs():
    def fails(scenario):
        has_step = any(["step", 0] in task["program"] for task in scenario["tasks"])
        return has_step and any(event["act"] == "send" for event in scenario["events"])

    *_, smallest = shrink(draw_scenario(1), fails)
    assert [task["program"] for task in smallest["tasks"]] == [[["step", 0]]]
    assert [event["act"] for event in smallest["events"]] == ["send"]
    assert not smallest["features"]
