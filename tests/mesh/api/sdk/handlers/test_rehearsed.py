"""Generated handlers keep the manual's promises in their rehearsals, which raise no false alarm."""

import pytest
from attrs import evolve

from tests.mesh.api.sdk.handlers.campaign import broken, described
from tests.mesh.api.sdk.handlers.draw import draw
from tests.mesh.api.sdk.handlers.rehearsed import rehearsed_endings
from tests.mesh.api.sdk.handlers.trial import Worker
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


@pytest.mark.parametrize("seed", tiered(range(40), quick=0, full=2))
def test_a_generated_handler_in_its_rehearsals(seed):
    worker = Worker(is_plain=seed % 2 == 0, replay=True)
    case = draw(seed, is_plain=worker.is_plain)
    # A rehearsal has a task's three retries, and no person who redrives it after them.
    case = evolve(case, outages={item: tries[:1] for item, tries in case.outages.items()})
    endings = list(rehearsed_endings(case, worker))
    assert not (found := broken(endings, worker)), described(worker, *found[0])
    assert len(endings) > 2
    assert "stuck" not in {ending.end for ending in endings}
