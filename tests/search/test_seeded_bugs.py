"""Each checker of the majority and of `once` finds a bug in the product that no other finds."""

from typing import Any, NamedTuple
from unittest.mock import patch

import pytest

from tests.judging.findings import CHECKERS
from tests.search.running import play
from tests.search.three_hosts import scenario

NOTHING = [["step", 0]]
PAYMENT = [["pay", 1]]
LONG_STEP = [["step", 40]]


class Bug(NamedTuple):
    """The *replacement* of a name in the product, and a scenario in which it does harm."""

    name: str
    replacement: Any
    scenario: dict[str, Any]


def returning(value):
    return lambda *_, **__: value


def awaiting(value):
    async def function(*_, **__):
        return value

    return function


#: By the checker that finds it.
BUGS = {
    "minority_starts": Bug(
        "mesh.worknode.swarms.hosts.Hosts.majority",
        1,
        scenario([["sleep", 5]], (1, "split", "b"), (10, "heal", "b")),
    ),
    "minority_steps": Bug(
        "mesh.features.runs.loops.with_unstored_steps",
        awaiting(set()),
        scenario([["step", 2]] * 3, (1, "silence", "b"), (40, "heal", "b")),
    ),
    "minority_stops": Bug(
        "mesh.engine.majority.GRACE_MS",
        17_000,
        scenario(LONG_STEP, (1, "split", "b"), (40, "heal", "b")),
    ),
    "takeovers": Bug(
        "mesh.engine.majority.STOPPED_MS",
        0,
        # With this heartbeat, a lease ends before the minority has stopped.
        scenario(LONG_STEP, (1, "silence", "b"), (40, "heal", "b")) | {"heartbeat_s": 0.5},
    ),
    "majority_repeats": Bug(
        "mesh.features.tasks.claiming.best_claims.must_skip_attempt",
        returning(False),
        scenario([["sleep", 2], *LONG_STEP], (1, "silence", "b"), (30, "heal", "b")),
    ),
    "stalls": Bug(
        "mesh.engine.majority.Standing.stopping_ms",
        returning(1),
        scenario(LONG_STEP, (1, "kill", "b"), Outage=True),
    ),
    "host_changes": Bug(
        "mesh.features.splits.majority_setting._require_old_majority",
        awaiting(None),
        scenario(NOTHING, (1, "split", "b"), (15, "name_hosts", "b", ["b"]), (20, "heal", "b")),
    ),
    "second_payments": Bug(
        "mesh.worknode.swarms.hosts.Hosts.majority",
        1,
        scenario(
            NOTHING,
            (1, "split", "b"),
            *((2, "webhook", host, "W0", PAYMENT) for host in "ab"),
            (10, "heal", "b"),
            is_binding=False,
        ),
    ),
    "receipts": Bug(
        "mesh.api.sdk.steps.step_once.value_or_text",
        returning("another text"),
        scenario([["pay", 1, "lost"]])
        | {"events": [{"at": at, "act": "no", "host": "a", "key": "*"} for at in (5, 8)]},
    ),
    "unknown_outcomes": Bug(
        "mesh.api.sdk.app.declared_steps._Tries.had_no_effect",
        returning(True),
        scenario([["pay", 1, "lost"]]),
    ),
    "needless_questions": Bug(
        "mesh.api.sdk.app.declared_steps._Tries.had_no_effect",
        returning(False),
        scenario([["pay", 1, "declined"]]),
    ),
}


def test_each_checker_of_the_majority_and_of_once_has_a_bug():
    modules = ("tests.judging.checkers.majority", "tests.judging.checkers.once")

    assert {*BUGS} == {name for name, check in CHECKERS.items() if check.__module__ in modules}


@pytest.mark.full
@pytest.mark.timeout(300)
@pytest.mark.parametrize("checker", BUGS)
def test_only_its_checker_finds_a_seeded_bug(checker):
    bug = BUGS[checker]
    with patch(bug.name, bug.replacement):
        outcome = play(bug.scenario)

    assert {name for name, _ in outcome.violations} == {checker}, outcome.violations


@pytest.mark.slow
@pytest.mark.parametrize("checker", BUGS)
def test_without_the_bug_its_scenario_has_no_violation(checker):
    assert play(BUGS[checker].scenario).violations == []
