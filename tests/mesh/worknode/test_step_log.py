"""A log that is kept between reads gives the runs that a new one gives."""

from __future__ import annotations

from bisect import insort
from random import Random

import pytest

from mesh.worknode.resumption import steps
from mesh.worknode.resumption.steps import Fork, Step, StepLog, step_batches

TASK = bytes(16)


def records_of(random):
    """Return the records of three runs, some in pieces and some sent twice, oldest first."""
    records = []
    for run, fork in ("a", None), ("b", Fork("a", 2)), ("c", Fork("a", 3)):
        for number in range(6):
            text = "x" * random.choice([1, 1, 40_000])
            step = Step(
                run=run, number=number, attempt=1, key=f"k{number}", name="n", duration_ms=1,
                text=text,
            )  # fmt: skip
            for (write,) in step_batches(TASK, step, "0", fork) * random.choice([1, 1, 2]):
                records.append((len(records), run.encode() * 32, write.value))
    return records


@pytest.mark.parametrize("seed", range(20))
def test_records_may_arrive_late_or_be_voided(seed):
    random, kept, arrived = Random(seed), StepLog(), []
    records = records_of(random)
    for record in sorted(records, key=lambda it: it[0] + random.choice([0, 0, 0, 7])):
        insort(arrived, record)
        shown = [it for it in arrived if random.random() > 0.01]
        assert list(kept.runs(shown).items()) == list(StepLog().runs(shown).items())
    assert [len(run.steps) for run in kept.runs(arrived).values()] == [6, 6, 6]


def test_each_record_is_decoded_once(monkeypatch):
    decoded, to_json = [], steps.to_json
    monkeypatch.setattr(steps, "to_json", lambda value: decoded.append(value) or to_json(value))
    kept, records = StepLog(), records_of(Random(1))
    for count in range(len(records) + 1):
        kept.runs(records[:count])
    assert len(decoded) == len(records)
