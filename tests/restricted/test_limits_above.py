"""What is set outside a restricted member's subtree holds for its tasks too."""

import time

import pytest

import mesh
from tests.restricted.refusals import noting_refusals
from tests.restricted.site import INTERNAL, PUBLIC

pytestmark = [pytest.mark.full, pytest.mark.integration]

WIKI = "/Wiki"
GPU = {"skills": "gpu"}
#: The options of a task that only the restricted member's worker takes.
RENTED = {"under": PUBLIC, "set": GPU}
PLACES = (RENTED, {"under": INTERNAL})


def wait_on(session, task):
    return (session.show(task)["wait"] or {}).get("message", "")


def overlapping(site, **options):
    """Return a handler that takes 3 s, and the list of how many ran when each began."""
    running, counts = [], []

    @site.app.handler(**options)
    def page(task, number: int) -> None:
        running.append(number)
        counts.append(len(running))
        time.sleep(3)
        running.remove(number)

    return page, counts


def spending(site, bank):
    @site.app.handler
    def page(task, dollars: int) -> None:
        for number in range(dollars):
            task.step(f"call {number}", buy, task)

    def buy(task):
        time.sleep(0.01)
        bank.append(1)
        task.spend(cost=1)

    return page


# -- budgets ------------------------------------------------------------------------------------


@pytest.mark.parametrize("dollars", [1, 8])
def test_a_hard_budget_counts_what_other_projects_have_spent(site, dollars):
    bank = []
    page = spending(site, bank)
    site.office.set_budget(WIKI, cost=8, per="total")
    site.serve("office")
    page.map(site.office, [1] * 4, under=INTERNAL)
    site.serve("rent", skills=["gpu"])
    tasks = page.submit_many(site.office, [dollars] * 8, **RENTED)
    site.sleep(30)

    assert len(bank) == 8
    assert "budget" in wait_on(site.office, tasks[-1])
    assert "budget" in wait_on(site.rent, tasks[-1])

    site.office.set_budget(WIKI, cost=100)
    for task in tasks:
        site.office.result(task, 120)


def test_a_run_stops_when_another_project_uses_the_budget_up(site):
    calls = []

    @site.app.handler
    def slow(task) -> None:
        for number in range(100):
            task.step(f"call {number}", lambda: calls.append(1) or time.sleep(1))

    page = spending(site, [])
    site.office.set_budget(WIKI, cost=4, per="total")
    site.serve("rent", skills=["gpu"])
    site.serve("office")
    slow.submit(site.office, None, **RENTED)
    site.until(lambda: calls)
    page.submit(site.office, 4, under=INTERNAL)
    site.sleep(30)

    assert len(calls) <= 5


def test_without_a_full_reader_a_run_stops_and_none_starts(site):
    calls = []

    @site.app.handler
    def slow(task, _: int) -> None:
        for number in range(40):
            task.step(f"call {number}", lambda: calls.append(1) or time.sleep(1))

    site.office.set_budget(WIKI, cost=4, per="total")
    site.serve("rent", skills=["gpu"])
    tasks = slow.submit_many(site.office, range(2), **RENTED)
    site.until(lambda: calls)
    site.cluster.partition("rent")
    site.sleep(60)

    assert len(calls) <= 14
    assert all("no link" in wait_on(site.rent, task) for task in tasks)

    site.cluster.heal()
    for task in tasks:
        site.office.result(task, 300)
    assert len(calls) == 80


@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_a_run_outlasts_the_loss_of_any_one_full_reader(site, fault):
    runs = []

    @site.app.handler
    def slow(task) -> None:
        runs.append(task.id)
        for number in range(50):
            task.step(f"call {number}", time.sleep, 1)

    site.cluster.invite("second")
    site.office.set_budget(WIKI, cost=4, per="total")
    site.serve("rent", skills=["gpu"])
    task = slow.submit(site.rent, None, **RENTED)
    site.until(lambda: runs)
    for name in ("office", "second"):
        getattr(site.cluster, fault)(name)
        site.sleep(15)
        site.cluster.restart(name) if fault == "kill" else site.cluster.heal()
        site.sleep(10)

    site.rent.result(task, 60)
    assert len(runs) == 1


def test_with_limits_on_its_own_subtree_it_works_offline(site):
    page, counts = overlapping(site)
    site.office.set_budget(PUBLIC, cost=4)
    site.office.set_rate(PUBLIC, "100/1m")
    site.serve("rent", skills=["gpu"])
    site.cluster.partition("rent")
    site.sleep(10)

    page.map(site.rent, range(3), **RENTED)
    assert len(counts) == 3


def test_a_budget_of_its_own_subtree_counts_the_children_that_lie_outside(site):
    bank = []
    page = spending(site, bank)

    @site.app.handler
    def book(task) -> None:
        for number in range(3):
            page.run(task, 1, key=str(number))

    site.office.set_budget(PUBLIC, cost=4, per="total")
    site.serve("office", jobs=2)
    book.run(site.office, None, under=PUBLIC)
    site.serve("rent", skills=["gpu"])
    page.submit_many(site.rent, [1] * 6, **RENTED)
    site.sleep(20)

    assert len(bank) == 4


def test_a_claim_by_id_is_refused_too(site):
    site.office.set_budget(WIKI, runs=1)
    site.office.claim(site.office.create("Internal page", under=INTERNAL))
    task = site.office.create("Page", under=PUBLIC)
    site.cluster.converge()

    with pytest.raises(mesh.BackPressure, match="budget"):
        site.rent.claim(task)
    site.office.set_budget(WIKI, runs=2)
    site.cluster.converge()
    assert site.rent.claim(task).id == task.id


def test_a_callers_budget_holds_for_its_children(site):
    bank = []
    page = spending(site, bank)

    @site.app.handler
    def book(task) -> None:
        page.map(task, [1] * 8, **RENTED)

    site.office.set_budget(INTERNAL, cost=4, per="total")
    site.serve("rent", skills=["gpu"])
    site.serve("office")
    task = book.submit(site.office, None, under=INTERNAL)
    site.sleep(30)
    assert len(bank) == 4

    site.office.set_budget(INTERNAL, cost=20)
    site.office.result(task, 120)
    assert len(bank) == 8


# -- rates, slots and locks ---------------------------------------------------------------------


def test_a_rate_is_shared_with_other_projects(site):
    starts = []
    page = site.app.handler(name="page")(lambda task, _: starts.append(time.time()))
    site.office.set_rate(WIKI, "4/5s")
    site.serve("rent", skills=["gpu"], jobs=4)
    site.serve("office", jobs=4)
    for place in PLACES:
        page.submit_many(site.office, range(10), **place)
    site.until(lambda: len(starts) == 20, 45)

    assert min(late - early for early, late in zip(starts, starts[4:], strict=False)) > 4.5


@pytest.mark.parametrize("limit", ["swarm", "handler", "lock"])
def test_tasks_of_two_projects_share_their_slots(site, limit):
    page, counts = overlapping(site, **{"agents_max": 2} if limit == "handler" else {})
    if limit == "swarm":
        site.office.update(WIKI, set={"agents_max": 2})
    site.serve("office", jobs=4)
    site.serve("rent", skills=["gpu"], jobs=4)
    lock = "index" if limit == "lock" else None
    for number in range(12):
        page.submit(site.office, number, lock=lock, **PLACES[number % 2])
    site.until(lambda: len(counts) == 12, 90)

    assert max(counts) == (1 if limit == "lock" else 2)


def test_a_tenants_limit_holds_for_a_project_in_it(site):
    page, counts = overlapping(site)
    site.office.set_tenants(WIKI, running=1)
    team = site.office.create("Team", kind="project", under=INTERNAL)
    site.cluster.invite("team", under=team)
    site.serve("team", jobs=4)
    other = site.office.create("Held", under=INTERNAL)
    site.office.claim(other)
    page.submit(site.office, 1, under=team)
    site.sleep(20)
    assert counts == []

    site.office.done(other)
    site.until(lambda: counts, 20)


# -- prerequisites ------------------------------------------------------------------------------


@pytest.mark.parametrize("edge", ["depends_on", "blocks", "of_the_subtree"])
def test_a_prerequisite_outside_holds_the_task_back(site, edge):
    page, counts = overlapping(site)
    first = site.office.create("Approve the text", under=INTERNAL)
    task = page.submit(site.office, 1, **RENTED)
    if edge == "blocks":
        site.office.update(first, add={"blocks": task})
    else:
        site.office.ask("dep_add", node=task if edge == "depends_on" else PUBLIC, on=[first.id])
    site.sleep(1)
    site.serve("rent", skills=["gpu"])
    site.sleep(20)

    assert counts == []
    assert "outside" in wait_on(site.rent, task)
    with pytest.raises(mesh.Precondition, match="outside"):
        site.rent.done(task)

    site.office.done(first)
    site.until(lambda: counts, 20)


def test_every_machine_says_that_it_has_no_link_to_a_full_reader(site):
    page, counts = overlapping(site)
    site.office.set_rate(WIKI, "100/1m")
    site.cluster.invite("relay", under=INTERNAL)
    site.cluster.unlink("office", "rent")
    site.serve("rent", skills=["gpu"])
    task = page.submit(site.office, 1, **RENTED)
    site.until(lambda: "no link" in wait_on(site.office, task), 90)

    assert (counts, "no link" in wait_on(site.rent, task)) == ([], True)


# -- a whole app --------------------------------------------------------------------------------


@pytest.mark.parametrize("budgeted", [PUBLIC, WIKI])
def test_it_serves_an_app_with_children_a_lock_and_a_hook_under_a_hard_budget(site, budgeted):
    bank, editing, undone = [], [], []

    @site.app.handler(set=GPU)
    def section(task, number: int) -> int:
        bank.append(1)
        task.spend(cost=1)
        return number

    @site.app.handler(retries=0)
    def article(task, title: str) -> int:
        assert not editing
        editing.append(title)
        try:
            total = sum(section.map(task, range(3)))
        finally:
            editing.clear()
        if title == "bad":
            raise mesh.Fail("rejected")
        return total

    article.on_failure(lambda task, title, _: undone.append(title))
    site.office.set_budget(budgeted, cost=10, per="total")
    site.serve("office")
    with noting_refusals() as refusals:
        site.serve("rent", skills=["gpu"], jobs=4)
        titles = ("good", "bad", "next", "last")
        tasks = [article.submit(site.office, it, lock="wiki", **RENTED) for it in titles]
        assert site.office.result(tasks[0], 60) == 3
        site.sleep(60)
    assert (len(bank), undone, refusals) == (10, ["bad"], [])

    site.office.set_budget(budgeted, cost=20)
    assert (site.office.result(tasks[-1], 120), len(bank)) == (3, 12)
