"""Calls that could cost more than their author thinks."""

from datetime import UTC, datetime

import pytest

import mesh
from mesh.api.sdk import documents
from tests.mesh.api.sdk.batch_runs import Worker, outcomes

pytestmark = pytest.mark.integration

NAIVE = datetime(2020, 1, 1, 12)  # noqa: DTZ001 - the subject of the tests


@pytest.mark.parametrize("period", ["1M", "1 M"])
def test_a_capital_m_is_refused(m, jobs, period):
    calls = (
        lambda: m.set_budget(jobs, cost=100, per=period),
        lambda: m.set_rate(jobs, f"100/{period}"),
        lambda: m.ask("file_keep", node=jobs, period=f"999{period}"),
        lambda: m.ask("prune", older_than=period, dry_run=True),
    )
    for call in calls:
        with pytest.raises(mesh.UsageError, match="minutes or months"):
            call()
    assert m.ask("budget_show", node=jobs) == []


@pytest.mark.parametrize("period", ["1m", "1MIN"])
def test_other_ways_to_write_a_minute_are_accepted(m, jobs, period):
    m.set_budget(jobs, cost=100, per=period)
    assert m.ask("budget_show", node=jobs)[0]["period_s"] == 60


@pytest.mark.parametrize("name", ["max_retires", "Not_Before", "prioriy", "depend_on"])
def test_a_misspelt_setting_is_refused(m, jobs, name):
    task = m.create("Payment", under=jobs)
    calls = (
        lambda name: m.create("Payment", under=jobs, set={name: 0}),
        lambda name: m.update(task, set={name: 0}),
        lambda name: m.ask("schedule", cron="@daily", title="Pay", key="k", set=[[name, 0]]),
        lambda name: m.ask("trigger_add", type="cron", when="@daily", create="x", set=[[name, 0]]),
    )
    for call in calls:
        with pytest.raises(mesh.UsageError, match="no field"):
            call(name)
        call(f"new:{name}")


@pytest.mark.parametrize("name", ["lock", "block", "deadline", "regions"])
def test_a_field_that_only_resembles_a_setting_is_the_users_own(m, jobs, name):
    assert m.create("Payment", under=jobs, set={name: 1}).fields[name] == 1


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        ("swarm", "max_retries", 0),
        ("project", "when_apart", "share"),
        ("task", "exclusive", "yes"),
        ("task", "tasks_max", 1),
    ],
)
def test_a_setting_is_refused_where_it_has_no_effect(m, jobs, kind, name, value):
    with pytest.raises(mesh.UsageError, match="is a setting of"):
        m.create("Payments", kind=kind, under=jobs, set={name: value})
    item = m.create("Payments", kind=kind, under=jobs, set={f"new:{name}": value})
    with pytest.raises(mesh.UsageError, match="is a setting of"):
        m.update(m.create("Other", kind=kind, under=jobs), set={name: value})
    assert m.update(item, set={name: value}).fields[name] == value


@pytest.mark.parametrize(("kind", "name"), [("project", "skills"), ("deal", "expires_after")])
def test_a_settings_name_may_be_a_field_of_the_users_own(m, jobs, kind, name):
    assert m.create("Item", kind=kind, under=jobs, set={name: "x"}).fields[name] == "x"


def test_a_handler_with_a_mistake_waits_for_a_person_and_keeps_its_steps(m, jobs):
    def handler(task):
        task.step("charge", charges.append, 1)
        return task.mesh.create("Receipt", kind="swarm", under=jobs, set={setting: 1}).title

    charges, setting = [], "agent_max"
    order = m.create("Order", under=jobs, retries=0)
    m.serve(handler, under=jobs, until_empty=True)
    (question,) = (it for it in m.questions() if it["task"]["id"] == order.id)
    assert "did you mean agents_max" in question["text"]

    setting = "agents_max"
    m.answer(question, "corrected")
    m.serve(handler, under=jobs, until_empty=True)
    assert (m.result(order, timeout_s=0), charges) == ("Receipt", [1])


@pytest.fixture
def program_far_east(monkeypatch):
    class FarEast(datetime):
        def astimezone(self):
            return datetime.fromisoformat(f"{self.isoformat()}+14:30")

    monkeypatch.setattr(documents, "datetime", FarEast)


@pytest.mark.usefixtures("program_far_east")
@pytest.mark.parametrize("time", [NAIVE, NAIVE.isoformat()], ids=["datetime", "text"])
def test_a_time_without_a_zone_is_in_the_programs_zone(m, jobs, node_home, time):
    fields = {"not_before": time, "x": time}
    with Worker(node_home, jobs):
        (mapped,) = outcomes(m, [1], jobs, set=fields)
    created = m.create("Naive", under=jobs, due=time, set=fields)
    updated = m.create("Later", under=jobs)
    m.update(updated, set=fields)
    meant = datetime(2019, 12, 31, 21, 30, tzinfo=UTC)
    assert datetime.fromisoformat(m.show(created)["fields"]["due"]) == meant
    for task in (mapped.id, created, updated):
        stored = m.show(task)["fields"]
        assert datetime.fromisoformat(stored["not_before"]) == meant
        assert stored["x"] == NAIVE.isoformat()


def test_a_fresh_redrive_must_name_its_tasks(m, jobs):
    def handler(task):
        if task.input:
            task.step("pay", int)
        raise mesh.Fail("the receipt was not sent")

    for has_step in (True, True, False):
        m.create("Refund", under=jobs, input=has_step)
    m.serve(handler, under=jobs, until_empty=True)
    with pytest.raises(mesh.UsageError, match="every failed task"):
        m.ask("redrive", fresh=True)
    assert len(m.ask("redrive", node="/", fresh=True)) == 3
