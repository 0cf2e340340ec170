"""A step gets its own value and a yes its own action, in any handler and after any interruption."""

import pytest
from attrs import evolve

from tests.mesh.api.sdk.handlers import judge
from tests.mesh.api.sdk.handlers.campaign import WORKERS, broken, described, run_batch, run_cases
from tests.mesh.api.sdk.handlers.draw import CUTS, Case, Cut
from tests.mesh.api.sdk.handlers.trial import Worker

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1_800)]
RETRYING = Case(control="retry", extra="same_text", outages={"A": (1,), "B": (1,)})
SHAPES = {
    "retry": RETRYING,
    "fallback": evolve(RETRYING, place="nested", control="other_args", passing="closure"),
    "undo": evolve(RETRYING, control="undo", extra="second_step", has_own_names=True),
    "branches": evolve(RETRYING, place="parallel", extra="own_text", has_own_names=True),
    "messages": evolve(RETRYING, wait="receive"),
}
#: Each invariant, with the batches that put it to the test.
BATCHES = {
    "own": (judge.OWN, [0, 2]),
    "told": (judge.TOLD, [1, 3]),
    "once": (judge.ONCE, [2, 0]),
    "yes": (judge.YES, [4, 14]),
    "sound": (judge.SOUND, [0, 2]),
    "read": (judge.READ, [0, 4]),
}


def assert_sound(endings, worker):
    assert not (found := broken(endings, worker)), described(worker, *found[0])
    assert any(ending.end == "done" for ending in endings)


@pytest.mark.full
@pytest.mark.parametrize("number", range(len(WORKERS)))
def test_generated_handlers(number):
    worker, endings = run_batch(number, size=8, with_waits=True)
    assert_sound(endings, worker)


@pytest.mark.slow(shares=2)
def test_new_generated_handlers(campaign):
    for seed in campaign():
        worker, endings = run_batch(seed, with_waits=True)
        assert_sound(endings, worker)


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("is_plain", [True, False], ids=["plain", "async"])
def test_an_interruption_at_each_point(shape, is_plain):
    worker = Worker(is_plain=is_plain, replay=True)
    (straight,) = run_cases([SHAPES[shape]], worker)
    points = range(1, next(straight.ledger.points))
    # Each point gets one kind of cut, and its neighbours the others.
    cuts = [Cut(kind=CUTS[(point + is_plain) % len(CUTS)], point=point) for point in points]
    endings = run_cases([evolve(SHAPES[shape], cuts=(cut,)) for cut in cuts], worker)
    assert_sound(endings, worker)
    assert {ending.result.keys() == straight.result.keys() for ending in endings} == {True}


@pytest.mark.slow
@pytest.mark.parametrize("name", BATCHES)
def test_handlers_keep(name):
    """Only the named invariant fails this test, so that each must catch its own seeded bug."""
    invariant, numbers = BATCHES[name]
    for number in numbers:
        worker, endings = run_batch(number, size=25, with_waits=invariant == judge.READ)
        found = [it for it in broken(endings, worker) if it[0] == invariant]
        assert not found, described(worker, *found[0])
