"""Each seeded bug is detected by its intended checker, and nothing is reported without it."""

import os
import time
from functools import lru_cache
from itertools import count

import pytest
from attrs import evolve

from simulations.checkers import CHECKERS, pruning
from simulations.drills import DRILLS, Finding, hunt
from simulations.run import simulate
from tests.tiers import tiered

pytestmark = pytest.mark.full


#: The CPU time within which a seeded bug must be found.
FOUND_WITHIN_S = 300.0


@lru_cache(maxsize=len(DRILLS))
def finding_of(name: str) -> Finding:
    """Return the violation that a seeded bug causes with its own seed."""
    drill = DRILLS[name]
    finding = hunt(drill, [drill.seed])
    assert finding is not None
    return finding


@pytest.mark.parametrize("name", tiered(DRILLS, quick=0, full=4))
def test_a_seeded_bug_is_found(name: str) -> None:
    assert finding_of(name).checker in DRILLS[name].found_by


def test_every_seeded_bug_still_applies_to_the_source() -> None:
    """Most drills are slow, so CI would not notice that their target has a new name."""
    assert [hunt(drill, seeds=[]) for drill in DRILLS.values()] == [None] * len(DRILLS)


@pytest.mark.slow
def test_every_checker_is_the_first_to_find_some_bug() -> None:
    of_pruning = [checker.NAME for checker in pruning.CLASSES]
    assert {finding_of(name).checker for name in DRILLS} >= {*CHECKERS, *of_pruning}


@pytest.mark.parametrize("name", tiered(DRILLS, quick=0, full=4))
def test_without_the_bug_nothing_is_found(name: str) -> None:
    drill = DRILLS[name]
    assert simulate(evolve(drill.plan, seed=drill.seed)).violations == ()


def test_seeded_bug_is_removed_after_the_run() -> None:
    drill = DRILLS["all covered"]
    assert hunt(drill, [drill.seed]) is not None
    assert simulate(evolve(drill.plan, seed=drill.seed)).violations == ()


@pytest.mark.slow
@pytest.mark.search
@pytest.mark.parametrize("name", DRILLS)
def test_a_seeded_bug_is_found_by_fresh_seeds(name: str) -> None:
    drill, begin_s = DRILLS[name], time.process_time()
    first = int(os.environ["MESH_SIM_SEED"])
    for seed in count(first):
        if (finding := hunt(drill, [seed])) is not None:
            if finding.checker in drill.found_by:
                return
            # Another checker has ended the run first, which only the seeded bug may have caused.
            assert simulate(evolve(drill.plan, seed=seed)).violations == (), finding
        assert time.process_time() - begin_s < FOUND_WITHIN_S, f"not found since seed {first}"
