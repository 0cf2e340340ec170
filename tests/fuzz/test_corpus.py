"""Regression run of the saved fuzz corpus through every target."""

from __future__ import annotations

import pytest

from tests.fuzz import packed
from tests.fuzz.target import (
    CORPUS,
    CRASHERS,
    MODULES,
    find,
    run_measured,
    saved_inputs,
    time_limit,
)

pytestmark = pytest.mark.full


#: Limit on the committed corpus, which keeps only the inputs needed for coverage.
CORPUS_BYTES_MAX = 500_000


@pytest.mark.parametrize("name", sorted(MODULES))
def test_corpus_inputs_cause_no_failure(name: str) -> None:
    target = find(name)
    inputs = saved_inputs(name)
    assert inputs, "a target without a corpus"
    for path in inputs:
        with time_limit():
            target.run(path.read_bytes())


@pytest.mark.parametrize("name", sorted(MODULES))
def test_corpus_inputs_stay_within_the_allocation_limit(name: str) -> None:
    target = find(name)
    for path in (*saved_inputs(name)[:12], *(CRASHERS / name).glob("*")):
        run_measured(target, path.read_bytes())


@pytest.mark.parametrize("name", sorted(MODULES))
def test_seed_inputs_fit_their_target(name: str) -> None:
    target = find(name)
    assert target.name == name
    assert all(len(data) <= target.size_max for data in target.seeds())


def test_the_corpus_stays_small() -> None:
    assert sum(path.stat().st_size for path in CORPUS.rglob("*") if path.is_file()) < (
        CORPUS_BYTES_MAX
    )


def test_mutation_preserves_messagepack_structure() -> None:
    value = [1, b"\x93\x01\x02\xc4\x01x", ["a", None]]
    data = packed.pack(value)
    opened = packed.unpack(data)
    assert opened == [1, [1, 2, b"x"], ["a", None]]
    assert packed.pack(opened) == data
    found = {packed.mutate(data, 200, n, lambda plain, _: plain) for n in range(50)}
    assert len(found) > 20
    assert all(isinstance(packed.unpack(changed), object) for changed in found)
