"""Calls that work as they always have, but that may cost more than their author thinks."""

import io
from contextlib import nullcontext
from datetime import UTC, datetime

import pytest

import mesh
from cli.app import App
from cli.client import fresh_redrive
from mesh.features.tasks.batches import values
from tests.mesh.api.sdk.batch_runs import Worker, outcomes

pytestmark = pytest.mark.integration

NAIVE = datetime(2020, 1, 1, 12)  # noqa: DTZ001 - the subject of the tests


@pytest.mark.parametrize(
    ("period", "is_warned"), [("1M", True), ("1 M", True), ("1m", False), ("1MIN", False)]
)
def test_a_capital_m_is_a_minute_with_a_warning(m, jobs, caplog, period, is_warned):
    m.set_budget(jobs, cost=100, hard=True, per=period)
    assert m.ask("budget_show", node=jobs)[0]["period_s"] == 60
    m.set_rate(jobs, f"100/{period}")
    assert caplog.text.count("M means minutes") == 2 * is_warned


@pytest.fixture
def node_far_east(monkeypatch):
    class FarEast(datetime):
        def astimezone(self):
            return datetime.fromisoformat(f"{self.isoformat()}+14:30")

    monkeypatch.setattr(values, "datetime", FarEast)


@pytest.mark.usefixtures("node_far_east")
@pytest.mark.parametrize("call", ["create", "due", "update", "map"])
def test_a_time_without_a_zone_gets_one_warning_if_the_zones_differ(
    m, jobs, node_home, caplog, call
):
    task = m.create("Aware", under=jobs, set={"not_before": NAIVE.replace(tzinfo=UTC), "x": NAIVE})
    assert caplog.text == ""
    calls = {
        "create": lambda: m.create("Naive", under=jobs, set={"not_before": NAIVE}),
        "due": lambda: m.create("Naive", under=jobs, due=NAIVE),
        "update": lambda: m.update(task, set={"not_before": NAIVE}),
        "map": lambda: outcomes(m, [1], jobs, set={"not_before": NAIVE}),
    }
    with Worker(node_home, jobs):
        calls[call]()
        calls[call]()
    assert caplog.text.count("read in the node's zone, UTC+14:30") == 1


def test_a_time_without_a_zone_gets_no_warning_in_the_same_zone(m, jobs, caplog):
    m.create("Naive", under=jobs, set={"not_before": NAIVE})
    assert caplog.text == ""


@pytest.mark.parametrize("is_named", [True, False])
def test_a_fresh_redrive_of_everything_says_how_many_tasks_lose_steps(m, jobs, caplog, is_named):
    def handler(task):
        if task.input:
            task.step("pay", int)
        raise mesh.Fail("the receipt was not sent")

    for has_step in (True, True, False):
        m.create("Refund", under=jobs, input=has_step)
    m.serve(handler, under=jobs, until_empty=True)
    assert len(m.ask("redrive", node=jobs if is_named else None, fresh=True)) == 3
    assert ("and repeat them: 2" in caplog.text) != is_named


@pytest.mark.parametrize(
    ("args", "reply", "goes_on"),
    [({}, "y", True), ({}, "", False), ({"node": "/"}, "", True), ({"batch": "a"}, "", True)],
)
def test_at_a_prompt_a_fresh_redrive_of_everything_needs_a_yes(monkeypatch, args, reply, goes_on):
    typed = io.StringIO(f"{reply}\n")
    monkeypatch.setattr(typed, "isatty", lambda: True)
    monkeypatch.setattr("sys.stdin", typed)
    monkeypatch.setattr(fresh_redrive, "is_typed_at_prompt", lambda: True)
    with nullcontext() if goes_on else pytest.raises(mesh.Precondition):
        fresh_redrive.confirm(App(), args)
