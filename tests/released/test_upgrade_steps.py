"""`mesh upgrade --check` names the steps that the sample of each release calls for."""

import pytest

from mesh.api.offline import perform
from mesh.node.restore import restore_home
from tests.released.release import COMMITS, FIRST, LATEST
from tests.released.sample import stop_clock, unpack

pytestmark = pytest.mark.full


def reasons(home):
    steps = perform(home, "upgrade", {"check": True})["steps"]
    return {step["title"]: step["reasons"] for step in steps}


@pytest.mark.parametrize("release", [it for it in COMMITS if it != LATEST])
def test_an_older_home_has_its_budgets_named(tmp_path, monkeypatch, release):
    stop_clock(monkeypatch, unpack(tmp_path, release))
    budgets = reasons(tmp_path / "home").get("Budgets and children", [])
    assert ("/acme/Office" in budgets) == (release != FIRST)


def test_a_restored_backup_tells_what_its_home_calls_for(tmp_path, monkeypatch):
    facts = stop_clock(monkeypatch, unpack(tmp_path, LATEST))
    restore_home(tmp_path / "plain.backup", tmp_path / "trial", facts["now_ms"])

    found = reasons(tmp_path / "trial")

    assert found == reasons(tmp_path / "home")
    assert [it.split()[0] for it in found["Members invited with `--under`"]] == ["contractor"]
    assert found["`per_task`"] == ["/acme/Metered"]
    assert found["Where children lie"] == ["/acme/Press"]
    assert found["Goals"] == ["/acme/lab/replanned_team/replanned"]
    assert found["Paid credits"] == ["runs of claude"]
    assert "Changed tests and checks" in found and "Codex" not in found
