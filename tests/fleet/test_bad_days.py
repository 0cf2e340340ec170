"""Above sixteen nodes, a fault repeats only the calls that it has interrupted."""

import pytest

from tests.fleet import trials
from tests.fleet.fleet import Options, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "trial", "stopped"),
    [
        ("hub", trials.one_start_time, 0),
        ("hub", trials.stalls, 0),
        ("two_hubs", trials.hub_death, 0),
        ("hub", trials.half_killed, 9),
        ("hub", trials.rolling_restart, 17),
        ("hub", trials.full_restart, 18),
    ],
)
def test_only_interrupted_calls_are_repeated(tmp_path, shape, trial, stopped):
    figures = run(Options(shape, 18, jobs=1, settle_s=3), tmp_path, trial)
    assert (figures["twice"], figures.get("undone", 0)) == (0, 0), figures
    assert figures["again"] <= stopped, figures


def test_a_rate_outlives_its_arbiter(tmp_path):
    figures = run(Options("hub", 5, settle_s=1), tmp_path, trials.arbiter_death)
    assert figures["twice"] == 0, figures
    assert 0.8 <= figures["starts_over_rate"] <= 1.05, figures
