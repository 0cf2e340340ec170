"""A restricted member shares its subtree's work with the others, and has no part in the rest."""

import time
from collections import Counter
from functools import partial

import anyio
import pytest

import mesh
from tests.restricted.refusals import noting_refusals
from tests.restricted.site import INTERNAL, PUBLIC, open_site

pytestmark = [pytest.mark.full, pytest.mark.integration]


def counting(site, seconds=1):
    runs = Counter()

    @site.app.handler
    def page(task, number: int) -> None:
        runs[number] += 1
        time.sleep(seconds)

    return page, runs


def test_it_is_no_arbiter_of_other_projects(site):
    page, runs = counting(site, 0)
    site.serve("rent")
    site.serve("office", jobs=8)
    for number in range(4):
        # One of them hashes to the restricted member, which would never see its claims.
        swarm = site.office.create(f"Team {number}", kind="swarm", under=INTERNAL)
        site.office.set_rate(swarm, "5/1s")
        page.submit_many(site.office, range(15), under=swarm)

    site.until(lambda: runs.total() == 60, 10)


def test_it_delays_no_schedule_of_other_projects(site):
    site.office.ask(
        "trigger_add", name="Tick", type="cron", when="* * * * *", create="Tock", under=INTERNAL
    )
    site.sleep(8 * 60)

    created = [it["created"]["at"] for it in site.office.list(under=INTERNAL, kind="task")]
    assert len(created) >= 7
    assert max(int(it[17:19]) for it in created) < 4


def test_it_learns_of_the_workers_that_serve_its_subtree_and_of_no_other(site):
    counting(site)
    site.cluster.invite("second")
    site.serve("office")
    site.cluster.start("second", lambda m: m.serve(print, under=INTERNAL, skills=["payroll"]))
    site.office.ask("rename", name="headquarters")
    site.sleep(60)

    workers = site.rent.ask("worker_list")
    assert [(it["node"], it["under"]) for it in workers] == [
        ("headquarters", site.office.show("/Wiki").id)
    ]
    store = site.cluster._thread("rent").call(_store_of)
    assert "payroll" not in store


@pytest.mark.parametrize("role", ["worker", "runner"])
def test_with_two_subtrees_it_tells_each_ones_members_only_of_that_one(role):
    def fail(task):
        raise RuntimeError(f"no access to {task.title}")

    def workers(session):
        return sorted(it["under"] for it in session.ask("worker_list"))

    with open_site(role) as site:
        site.office.ask("grant", who="rent", on=INTERNAL, role=role)
        site.cluster.invite("public", under=PUBLIC, role="worker")
        site.cluster.invite("internal", under=INTERNAL, role="worker")
        for _ in range(4):
            site.office.create("salaries", under=INTERNAL)

        async def serve(m):
            async with anyio.create_task_group() as group:
                group.start_soon(partial(m.serve, print, under=PUBLIC))
                group.start_soon(
                    partial(m.serve, fail, under=INTERNAL, skills=["payroll"], patience="1h")
                )

        site.cluster.start("rent", serve)
        site.sleep(60)

        public, internal = (site.office.show(it).id for it in (PUBLIC, INTERNAL))
        assert workers(site.office) == sorted([public, internal])
        for name, subtree in (("public", public), ("internal", internal)):
            with site.cluster.connect(name) as m:
                assert workers(m) == [subtree]
        assert "salaries" in str(site.rent.ask("worker_list"))
        store = site.cluster._thread("public").call(_store_of)
        assert "salaries" not in store
        assert "payroll" not in store


async def _store_of(node):
    store = node.replica.store
    return str([record.cells for record in store.worknodes.hot().values()])


@pytest.mark.parametrize("setting", [{}, {"when_apart": "share"}, {"share_by": "region"}])
def test_a_split_repeats_nothing(site, setting):
    page, runs = counting(site)
    if setting:
        site.office.update("/Wiki", set={"when_apart": "share", **setting})
    site.office.ask("pause", node="/Wiki")
    site.serve("office")
    site.serve("rent")
    page.submit_many(site.office, range(30), under=PUBLIC)
    page.submit_many(site.office, range(30, 40), under=INTERNAL)
    site.sleep(60)
    site.cluster.partition("rent")
    site.sleep(10)
    site.office.ask("resume", node="/Wiki")
    site.sleep(60)
    assert set(range(30, 40)) < set(runs) < set(range(40))

    site.cluster.heal()
    site.until(lambda: len(runs) == 40)
    assert set(runs.values()) == {1}


@pytest.mark.parametrize("is_late", [False, True])
def test_both_sides_of_a_split_keep_to_their_shares(site, is_late):
    """If it is late, the restricted member joins when the other worker is apart already."""
    page, runs = counting(site)
    site.office.update("/Wiki", set={"when_apart": "share"})
    team = site.office.create("Team", kind="swarm", under=INTERNAL)
    site.cluster.invite("second")
    site.serve("second")
    if not is_late:
        site.cluster.invite("team", under=team)
        site.serve("team")
    site.sleep(10)
    page.submit_many(site.office, range(12), under=team, set={"not_before": "60s"})
    site.sleep(10)
    site.cluster.partition("second")
    if is_late:
        site.sleep(45)
        site.cluster.invite("team", under=team)
        site.cluster.start("team", site.app.serve)
    site.sleep(70)

    assert (len(runs), set(runs.values())) == (12, {1})


def test_both_sides_of_a_split_keep_a_hard_budget_of_its_subtree(site):
    bank = []

    @site.app.handler
    def page(task, _: int) -> None:
        time.sleep(1)
        bank.append(1)
        task.spend(cost=1)

    site.office.set_budget(PUBLIC, cost=10, per="total")
    site.serve("office")
    site.serve("rent")
    site.sleep(60)
    site.cluster.partition("rent")
    site.sleep(60)
    for session in (site.office, site.rent):
        page.submit_many(session, range(12), under=PUBLIC)
    site.sleep(60)

    assert len(bank) == 10


def test_as_the_only_route_it_carries_work_and_no_once_step_is_called_twice(site):
    bank = Counter()

    @mesh.step(once=True, name="charge {number}")
    def charge(number: int) -> None:
        bank[number] += 1

    @site.app.handler
    def order(task, number: int) -> None:
        charge(number)
        time.sleep(1)

    site.cluster.invite("second")
    site.cluster.invite("third")
    site.office.set_majority("/Wiki", ["office", "second", "third"])
    for name in ("office", "second", "rent"):
        site.serve(name, jobs=2)
    order.submit_many(site.office, range(20), under=PUBLIC)
    order.submit_many(site.office, range(20, 40), under=INTERNAL)
    site.sleep(2)
    site.cluster.unlink("office", ["second", "third"])
    late = order.submit_many(site.office, range(40, 50), under=INTERNAL)
    for task in late:
        site.office.result(task, 120)
    site.until(lambda: len(bank) == 50)

    assert set(bank.values()) == {1}


@pytest.mark.parametrize("duty", ["host", "voter", "lander"])
def test_it_gets_no_duty_for_what_it_cannot_read(site, duty):
    def appoint(place):
        if duty == "host":
            site.office.set_majority(place, ["rent"])
        elif duty == "voter":
            site.office.ask("voters_add", who="rent", under=place)
        else:
            site.office.ask("lander_appoint", repository="a" * 40, branch="main", who="rent")

    with pytest.raises(mesh.Precondition, match="may not read"):
        appoint("/Wiki")
    if duty != "lander":
        appoint(PUBLIC)


def test_it_writes_nothing_for_its_ancestors_and_finds_no_fault_with_them(site):
    goal = site.office.create("Launch", under=INTERNAL)
    part = site.office.create("Pages", kind="project", under=goal)
    site.office.create("Secret", under=goal)
    site.office.ask("plan_add", title="Plan", phase=["build: src/**"], on=INTERNAL)
    site.office.update("/Wiki", set={"alert_after": "10s"})
    site.cluster.invite("team", under=part, role="root")
    page, _ = counting(site)
    page.on_failure(lambda task, number, failure: None)
    site.serve("office")
    with noting_refusals() as refusals, site.cluster.connect("team") as team:
        site.serve("team")
        page.map(team, range(3), under=part)
        site.leap("11m")

        assert [it for it in team.ask("report")["causes"] if it["needs_person"]] == []
        assert site.office.show(goal).stage != "done"
    assert refusals == []
