"""One row is enough for a flag, a problem or a check to reach every place where a person looks."""

import re
from pathlib import Path
from typing import get_args

import pytest

from mesh.core.clock_blame import Blame, blame_clocks
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.waits import new_wait
from mesh.features.monitoring import checks, handlers
from mesh.features.monitoring.alerts import Problem
from mesh.features.reporting import causes
from mesh.features.reporting.finished import incidents
from mesh.features.reporting.finished.incident_kinds import INCIDENTS, Incident
from mesh.features.reporting.problems import warnings
from mesh.features.reporting.problems.mesh_problems import MESH_PROBLEMS, CheckName, MeshProblem
from mesh.features.reporting.waiting.waits import Found
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import problems

MANUAL = Path(__file__).parents[4] / "docs/reference"
CHECKS = {check.name: check for check in checks.CHECKS}
LARGE = SKEW_MS_MAX + 1


def test_the_manual_lists_exactly_the_declared_flags_and_checks():
    page = (MANUAL / "tasks/reports.md").read_text()
    table = page.partition("### Flags that need a person")[2].partition("\n#")[0]
    assert set(re.findall(r"^\|[^|]*\| `(\w+)` \|", table, re.MULTILINE)) == set(INCIDENTS)
    page = (MANUAL / "operations/monitoring.md").read_text()
    table = page.partition("## Alerts")[2].partition("\n#")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE)) == set(CHECKS)


def test_no_incident_makes_a_node_read_uneventful_tasks():
    assert incidents.spare_uneventful_tasks()


def test_each_check_that_a_problem_may_name_exists():
    assert set(get_args(CheckName)) < set(CHECKS)


@pytest.mark.full
async def test_a_new_flag_on_a_task_with_nothing_to_land_needs_a_person(tmp_path, monkeypatch):
    flag = {"code": "new", "message": "something new"}
    monkeypatch.setattr(incidents, "outcome_of", lambda *_: {"flags": [flag]})
    monkeypatch.setitem(INCIDENTS, "new", Incident("a new incident", events=lambda *_: [1]))
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("plain")
        await anna.do("done", node=task)
        (cause,) = (await anna.do("report"))["causes"]
        assert cause["needs_person"] and [it["id"] for it in cause["tasks"]] == [task]
        (problem,) = await problems(anna, "tasks")
        assert "a new incident" in problem["found"]


@pytest.mark.full
@pytest.mark.parametrize(("check", "is_warning"), [("workers", False), ("members", True)])
async def test_a_new_problem_reaches_the_report_health_and_the_alerts(
    tmp_path, monkeypatch, check, is_warning
):
    found = Found(new_wait("new", "something new", "mend it"))
    table = (*MESH_PROBLEMS, MeshProblem(lambda _: [found], check=check, is_warning=is_warning))
    for module in (causes, checks, warnings):
        monkeypatch.setattr(module, "MESH_PROBLEMS", table)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        assert [it["code"] for it in (await anna.do("report"))["causes"]] == ["new"]
        alerting = [name for name, it in CHECKS.items() if await it.probe(anna.node, "")]
        assert alerting == [check]
        context = anna.context
        failed = [it["check"] for it in await handlers.health(context, {}) if not it["ok"]]
        expected = ([], ["something new; mend it"]) if is_warning else ([check], [])
        assert (failed, context.warnings) == expected


@pytest.mark.full
async def test_health_warns_of_a_new_check_that_only_warns(tmp_path, monkeypatch):
    async def find(*_):
        return [Problem("", "something new", "mend it")]

    monkeypatch.setattr(handlers, "CHECKS", [checks.Check("new", find, every_s=5, only_warns=True)])
    async with mesh_of(tmp_path) as mesh:
        context = mesh.anna.context
        assert await handlers.health(context, {}) == []
        assert context.warnings == ["something new; mend it"]


@pytest.mark.parametrize(
    ("skews_ms", "blame", "named"),
    [
        ((), Blame.NOBODY, []),
        ((SKEW_MS_MAX, -SKEW_MS_MAX), Blame.NOBODY, []),
        ((LARGE,), Blame.UNKNOWN, [0]),
        ((0, LARGE), Blame.UNKNOWN, [1]),
        ((LARGE, -LARGE), Blame.UNKNOWN, [0, 1]),
        ((0, 0, -LARGE), Blame.PEERS, [2]),
        ((LARGE, LARGE, -LARGE), Blame.OWN, [0, 1]),
        ((LARGE, LARGE, 0, 0), Blame.UNKNOWN, [0, 1]),
    ],
)
def test_the_majority_decides_whose_clock_is_wrong(skews_ms, blame, named):
    found, differing = blame_clocks(dict(enumerate(skews_ms)))
    assert (found, sorted(differing)) == (blame, named)
