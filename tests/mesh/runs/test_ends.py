"""The table of how runs end."""

from typing import get_args

from mesh.runs import ends
from mesh.runs.outcomes import Outcome
from tests import manual


def test_every_cause_and_every_outcome_has_a_row():
    assert set(ends.ENDS) == set(get_args(ends.EndCause))
    assert set(ends._BY_REPORT) == set(Outcome)


def test_the_manual_names_every_cause():
    section = manual.page("reference/tasks/workers.md", "### Why a run has ended")
    cells = "".join(row.split("|")[1] for row in section.splitlines() if row.startswith("| `"))

    assert [cause for cause in ends.ENDS if f"`{cause}`" not in cells] == []
