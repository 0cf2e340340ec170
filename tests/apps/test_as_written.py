"""A plan, a condition or a setting means what was written, or is refused."""

import json
from datetime import timedelta

import pytest

import mesh
from mesh.api.sdk.replay.returns import converter_of

pytestmark = pytest.mark.integration
BACKUP = {"title": "Back up the database", "ref": "backup", "id": 7}


@pytest.fixture
def m(shop):
    shop.m.create("Any task")
    return shop.m


def plan(m, *tasks):
    return m.ask("batch", plan=json.dumps(tasks))


# -- plans --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "value", "right"),
    [
        ("dependencies", ["backup"], "`after`"),
        ("dependencies", [0], "`after`"),
        ("blockedBy", "abcd1234", "`after`"),
        ("After", "backup", "`after`"),
        ("needs", 7, "`after`"),
        ("requires", [{"ref": "backup"}], "`after`"),
        ("erst nach", "other, back up the  Database", "`after`"),
        ("before", ["backup"], "each task that comes later"),
        ("epic", "backup", "`parent`"),
        ("parentId", 7, "`parent`"),
        ("children", ["One", "Two"], "`subtasks`"),
        ("subTasks", [{"title": "One"}], "`subtasks`"),
        ("steps", [{"name": "One"}], "`subtasks`"),
        ("phases", {"first": [{"Title": "One"}]}, "`subtasks`"),
    ],
)
def test_a_plan_whose_structure_would_be_lost_is_refused(m, key, value, right):
    with pytest.raises(mesh.UsageError, match=key) as caught:
        plan(m, BACKUP, {"title": "Later", "subtasks": [{"title": "Drop", key: value}]})

    assert right in caught.value.hint
    assert len(m.list(kind="task")) == 1


def test_a_repeated_key_of_a_plan_is_refused(m):
    with pytest.raises(mesh.UsageError, match="'after' 2 times"):
        m.ask("batch", plan='["A", "B", {"title": "C", "after": "A", "after": "B"}]')


def test_a_plan_keeps_the_fields_of_its_user(shop):
    own = {"points": 7, "steps": ["open", "click"], "requires": "a GPU", "name": "Drop"}
    also = {"new:source": "backup", "dependencies": [], "description": "backup"}
    _, task = plan(shop.m, BACKUP, {"title": "Drop", **own, **also})

    assert shop.m.show(task["id"]).fields.items() >= {**own, "source": "backup"}.items()


# -- conditions ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "condition",
    [
        *("status = compleeted", "status != compleeted", "not status in (done, banana)"),
        *("stage = runing", "stage != runing", "title = x or stage != banana"),
    ],
)
def test_a_mistyped_status_or_stage_is_refused_wherever_a_condition_is_given(m, condition):
    calls = [
        ("list", {"where": condition}),
        ("trigger_add", {"type": "event", "when": condition, "create": "Look"}),
        ("view_save", {"name": "mine", "where": condition}),
        ("gate_add", {"on": "/", "name": "review", "human": True, "where": condition}),
    ]
    for operation, arguments in calls:
        with pytest.raises(mesh.UsageError, match=r"is not a (known status|task stage)"):
            m.ask(operation, **arguments)


def test_a_stage_that_is_given_as_a_status_is_named(m):
    with pytest.raises(mesh.UsageError) as caught:
        m.ask("list", where="status != needs_answer")
    assert "stage = needs_answer" in caught.value.hint


def test_a_condition_takes_the_values_of_a_users_own_stage(shop):
    for stage in ("reviewed", "lead"):
        shop.m.create(stage, set={"new:stage": stage})

    assert [it["title"] for it in shop.m.ask("list", where="stage = reviewed")] == ["reviewed"]
    assert (
        shop.m.ask("list", where="stage = won")
        == shop.m.ask("list", where="new:stage = runing")
        == []
    )
    assert len(shop.m.ask("list", where="status != done", kind="task")) == 2


# -- schedules ----------------------------------------------------------------------------------


def test_an_interval_of_hours_refuses_a_zone_that_it_would_ignore(m):
    with pytest.raises(mesh.UsageError, match="ignore the zone"):
        m.schedule("every 1d", "Digest", key="a", timezone="Europe/Berlin")
    with pytest.raises(mesh.UsageError, match="ignore the zone"):
        m.ask("trigger_add", type="cron", when="every 6h", create="A", zone="Asia/Tokyo")


def test_a_timedelta_is_an_interval_and_a_removed_schedule_forgets_its_pause(shop):
    sync = mesh.Handler[None, None](shop.app, "sync")
    every = timedelta(seconds=10)
    first = sync.schedule(shop.m, every, None)
    shop.m.ask("trigger_pause", node=first)
    sync.schedule(shop.m, every, None)
    shop.sleep(25)
    assert shop.m.list(handler="sync", kind="task") == []

    sync.unschedule(shop.m)
    sync.schedule(shop.m, every, None)
    shop.until(lambda: shop.m.list(handler="sync", kind="task"), 25)
    assert shop.m.schedule(timedelta(hours=1), "Digest", key="a")["when"] == "every 3600s"


# -- tasks --------------------------------------------------------------------------------------


def test_a_parent_waits_for_the_original_of_its_subtask_but_the_other_subtasks_do_not(shop):
    m = shop.m
    epic = m.create("Secure the backups")
    copy, sibling = (m.create(title, under=epic) for title in ("Encrypt", "Test"))
    original = m.create("Encrypt the backups")
    m.ask("close", node=copy.id, duplicate_of=original.id)

    assert shop.stage(sibling) == "ready"
    m.ask("close", node=sibling.id)
    assert m.show(epic)["waits_for"] == [original.id]
    m.ask("close", node=original.id)
    assert shop.stage(epic) == "ready"


@pytest.mark.parametrize("place", ["after", "below one after", "below"])
def test_a_parent_does_not_wait_for_an_original_that_would_make_a_cycle(shop, place):
    m = shop.m
    epic = m.create("Epic")
    copy = m.create("Copy", under=epic)
    original = m.create("Original", **{"under": epic} if place == "below" else {"after": [epic]})
    if place == "below one after":
        original = m.create("Inner", under=original)
    m.ask("close", node=copy.id, duplicate_of=original.id)

    assert not m.show(epic).fields.get("depends_on")


@pytest.mark.parametrize(("end", "stage"), [("close", "ready"), ("cancel", "waiting")])
def test_a_deferral_ends_with_the_work_but_outlasts_a_cancellation(shop, caplog, end, stage):
    task = shop.m.create("Renew", set={"not_before": timedelta(days=14)})
    shop.m.ask(end, node=task.id)
    shop.m.reopen(task)

    assert shop.stage(task) == stage
    assert ("is still deferred" in caplog.text) == (stage == "waiting")


# -- bad arguments ------------------------------------------------------------------------------


@pytest.mark.parametrize("limit", [{"cost": 1e-9}, {"cost": 1, "per_task": 1e-9}])
def test_a_budget_below_the_smallest_amount_is_refused(m, limit):
    with pytest.raises(mesh.UsageError, match="smallest amount"):
        m.set_budget("/", **limit)


@pytest.mark.parametrize("cron", [timedelta(), timedelta(seconds=10.5), 60, None])
def test_what_is_no_schedule_is_refused(m, cron):
    with pytest.raises(mesh.UsageError, match="invalid schedule"):
        m.schedule(cron, "Digest", key="a")


def test_a_long_name_of_an_attachment_is_refused(m):
    read = mesh.Handler[None, None](mesh.App("Shop"), "read")
    with pytest.raises(mesh.UsageError, match="over 255 bytes"):
        read.submit(m, None, attach={"é" * 150: b"scan"})


@pytest.mark.parametrize("returns", [[int], {"price": int}, list[[int]]])
def test_what_is_no_type_is_refused_as_returns(returns):
    with pytest.raises(mesh.UsageError, match="has no JSON form"):
        converter_of(returns)
