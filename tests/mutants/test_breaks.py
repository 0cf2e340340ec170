"""Mutation tests: every guarantee has a test that fails when the guarantee is broken."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mutants.breaks import BREAKS, Break
from tests.mutants.planting import first_failure, plant, still_applies
from tests.mutants.reasons import REASONS

GUARANTEES = {"P1", "P2", "P3", "P4", "P5", "P6", "P7", "one link", "landing", "swarms", "steps"}


def test_every_guarantee_has_a_mutation() -> None:
    assert {broken.guarantee for broken in BREAKS} == GUARANTEES


def test_every_mutation_has_one_reason() -> None:
    assert sorted(REASONS) == sorted(broken.name for broken in BREAKS)


def test_every_mutation_still_applies_to_the_source() -> None:
    stale = [(broken.path, broken.name) for broken in BREAKS if not still_applies(broken)]
    assert not stale, "these files changed: update the seeded bugs"


@pytest.mark.slow
@pytest.mark.timeout(1_000)
@pytest.mark.parametrize("broken", BREAKS, ids=lambda broken: f"{broken.guarantee} {broken.name}")
def test_mutation_is_detected(broken: Break, tmp_path: Path) -> None:
    plant(tmp_path, broken)
    failure = first_failure(tmp_path, broken)
    assert failure, f"no test noticed: {broken.name}"
    test, words = REASONS[broken.name]
    assert (failure.test, words in failure.text) == (test, True), f"another reason: {failure}"
