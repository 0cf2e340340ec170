"""The ledger against the revocation specification, which is order-independent and uncached."""

from __future__ import annotations

from random import Random

import pytest

from capability.ledger import Ledger
from capability.verdict import Verdict
from tests.capability.dual_history import dual_history
from tests.capability.story import deliver
from tests.tiers import Campaign, tiered

#: Histories per test, so that the work can run in parallel.
EACH = 25
ORDERS = 3


def agrees(seed: int) -> tuple[int, int]:
    """Check one history in several orders against the specification; return (valid, total)."""
    story = dual_history(seed, steps=20 + seed % 5 * 25, is_calm=seed % 2 == 0)
    expected = story.valid_ids()
    for order in range(ORDERS):
        random = Random(f"{seed} {order}")
        again = random.sample(story.entries, k=len(story.entries) // 5)
        deliveries = [*story.entries, *again]
        random.shuffle(deliveries)
        ledger = Ledger(story.mesh.id)
        deliver(ledger, [story.mesh.genesis, *deliveries])
        found = {
            e.id for e in story.entries if ledger.validate(e.header, e.id)[0] is Verdict.COUNTS
        }
        assert found == expected, f"history {seed}, order {order}"
    return len(expected), len(story.entries)


@pytest.mark.parametrize("first", tiered(range(0, 300, EACH), quick=1, full=3))
def test_verdicts_match_the_specification(first: int) -> None:
    found = [agrees(seed) for seed in range(first, first + EACH)]
    counting, written = map(sum, zip(*found, strict=True))
    assert written // 4 < counting < written


@pytest.mark.slow
def test_fresh_histories_match_the_specification(campaign: Campaign) -> None:
    for seed in campaign():
        agrees(seed)
