"""A restricted member serves an app, and a refusal of its rights costs the task nothing."""

import asyncio
import time
from contextlib import suppress

import pytest

import mesh
from tests.restricted.refusals import noting_refusals
from tests.restricted.site import INTERNAL, PUBLIC, open_site

pytestmark = [pytest.mark.full, pytest.mark.integration]


# -- apps ---------------------------------------------------------------------------------------


def test_its_tasks_fan_out(site):
    @site.app.handler
    def section(task, number: int) -> int:
        task.spend(cost=1)
        return number

    @site.app.handler
    def article(task) -> int:
        section.submit(task, 9)
        return sum(section.map(task, range(3)))

    with noting_refusals() as refusals:
        site.serve("rent")
        assert site.office.result(article.submit(site.office, None, under=PUBLIC), 60) == 3
    assert refusals == []


def test_as_the_first_worker_it_keeps_to_the_limits_and_stores_none(site):
    running, most = [], []

    @site.app.handler(agents_max=2)
    def section(task, number: int) -> None:
        running.append(number)
        most.append(len(running))
        time.sleep(3)
        running.remove(number)

    @site.app.handler(swarm="Indexes", agents_max=1)
    def index(task) -> None: ...

    before = site.office.show("/Wiki")["updated"]
    site.serve("rent", jobs=8)
    section.map(site.office, range(6), under=PUBLIC)
    site.cluster.kill("rent")
    site.cluster.restart("rent")
    section.map(site.office, range(6), under=PUBLIC)

    assert (len(most), max(most)) == (12, 2)
    assert site.office.show("/Wiki")["updated"] == before


def test_a_failure_on_the_first_worker_is_undone_once_another_has_come(site):
    undone = []

    @site.app.handler(retries=0)
    def sell(task) -> None:
        raise mesh.Fail("declined")

    sell.on_failure(lambda task, _, failure: undone.append(failure.reason))
    site.serve("rent")
    task = sell.submit(site.office, None, under=PUBLIC)
    site.sleep(70)
    assert (site.office.show(task).stage, undone) == ("failed", [])
    assert "whole app" in str(site.office.ask("report"))

    site.serve("office")
    assert "declined" in site.until(lambda: undone)[0]
    assert "whole app" not in str(site.office.ask("report"))


# -- refusals -----------------------------------------------------------------------------------


@pytest.mark.parametrize("call", ["run", "submit", "shared", "update", "wrapped"])
def test_a_task_that_needs_more_rights_is_left_to_a_machine_that_has_them(site, call):
    runs = []

    @site.app.handler
    def lookup(task, word: str) -> str:
        return word

    @site.app.handler(retries=0)
    def article(task) -> str:
        runs.append(task.id)
        match call:
            case "run" | "shared":
                lookup.run(task, "tides", key="tides")
            case "submit":
                lookup.submit(task, "tides", key="tides")
            case "update":
                task.mesh.update(INTERNAL, set={"description": "Changed"})
            case "wrapped":
                try:
                    task.mesh.create("Note", under=INTERNAL)
                except mesh.MeshError as error:
                    raise RuntimeError("the tool has failed") from error
        return "written"

    if call == "shared":
        # Another article's key has made the task, which it would cancel if it were its only caller.
        site.serve("office")
        site.office.result(article.submit(site.office, None, under=INTERNAL), 60)
        site.cluster.stop("office")
        runs.clear()
    site.serve("rent")
    task = article.submit(site.office, None, under=PUBLIC)
    site.until(lambda: site.wait_of(task).get("code") == "unfit")
    site.leap("11m")

    assert (len(runs), site.causes(task), site.alerts()) == (1, ["unfit"], ["unfit"])
    site.serve("office")
    assert site.office.result(task, 120) == "written"


def test_a_runner_waits_in_a_task_that_has_got_over_a_failure():
    def handle(task):
        if task.attempt == 1:
            raise RuntimeError("once")
        task.step("fetch", int)
        task.sleep(30, name="pause")
        return "done"

    with open_site("runner") as site, noting_refusals() as refusals:
        task = site.office.create("Page", under=PUBLIC)
        site.cluster.start("rent", lambda m: m.serve(handle, under=PUBLIC))

        assert site.office.result(task, 120) == "done"
    assert refusals == []


def test_a_runner_waits_for_the_host_of_a_once_step():
    paid = []

    @mesh.step(once=True, name="charge {order}")
    def charge(order: int) -> None:
        paid.append(time.time())

    def handle(task):
        time.sleep(5)
        charge(1)

    with open_site("runner") as site, noting_refusals() as refusals:
        task = site.office.create("Page", under=PUBLIC)
        site.cluster.start("rent", lambda m: m.serve(handle, under=PUBLIC))
        site.sleep(2)
        site.cluster.unlink("office", "rent")
        site.sleep(30)
        site.cluster.heal()
        site.cluster.link("office", "rent")
        site.office.result(task, 120)

    assert (len(paid), refusals) == (1, [])


def test_a_runner_leaves_a_task_that_edits_other_work():
    with open_site("runner") as site:

        @site.app.handler(retries=0)
        def article(task) -> None:
            task.mesh.update(PUBLIC, set={"description": "Changed"})

        site.serve("rent")
        task = article.submit(site.office, None, under=PUBLIC)
        site.sleep(5)

        assert site.causes(task) == ["unfit"]


def test_a_new_grant_lets_the_worker_try_again(site):
    @site.app.handler(retries=0)
    def article(task) -> str:
        return task.mesh.create("Note", under=INTERNAL).title

    site.serve("rent")
    task = article.submit(site.office, None, under=PUBLIC)
    site.sleep(30)
    assert site.causes(task) == ["unfit"]
    site.grant(INTERNAL)

    assert site.office.result(task, 120) == "Note"


def test_a_path_that_is_missing_in_its_own_subtree_fails_the_task(site):
    @site.app.handler(retries=0)
    def article(task) -> None:
        task.mesh.show(f"{PUBLIC}/Nothing")

    site.serve("rent")
    with pytest.raises(mesh.TaskFailed, match="no item matches"):
        site.office.result(article.submit(site.office, None, under=PUBLIC), 60)


def test_a_handlers_own_verdict_on_a_refusal_stands(site):
    @site.app.handler(retries=0)
    def article(task) -> None:
        try:
            task.mesh.create("Note", under="/Wiki")
        except mesh.Denied as error:
            raise mesh.Fail("not allowed") from error

    site.serve("rent")
    with pytest.raises(mesh.TaskFailed, match="not allowed"):
        site.office.result(article.submit(site.office, None, under=PUBLIC), 60)


def test_a_revocation_repeats_no_step(site):
    calls = []

    @mesh.step(retries=3)
    def think() -> None:
        calls.append(1)
        time.sleep(5)
        mesh.current_task().spend(cost=1)

    def serve(m):
        with suppress(mesh.Denied):
            m.serve(lambda task: think(), under=PUBLIC)

    site.cluster.start("rent", serve)
    site.office.create("Review", under=PUBLIC)
    site.until(lambda: calls)
    site.office.ask("revoke", who="rent", yes=True)
    site.sleep(60)

    assert calls == [1]


@pytest.mark.parametrize("has_steps", [False, True])
def test_when_one_grant_expires_the_worker_goes_on_with_the_others(site, has_steps):
    runs = []

    @site.app.handler(retries=0)
    def page(task, seconds: int) -> None:
        runs.append(seconds)
        task.step("write", time.sleep, seconds) if has_steps else time.sleep(seconds)

    site.grant(INTERNAL, ttl="10s")
    site.serve("rent")
    lent = page.submit(site.office, 15, under=INTERNAL)
    site.sleep(20)
    page.run(site.office, 0, under=PUBLIC)
    assert [it["state"] for it in site.office.ask("worker_list")] != ["paused"]

    site.serve("office")
    site.office.result(lent, 300)
    assert runs == [15, 0, 15]


def test_no_task_starts_again_in_the_last_seconds_of_a_grant(site):
    calls = []

    @site.app.handler
    async def page(task) -> None:
        calls.append(1)
        await task.step("write", asyncio.sleep, 60)

    site.grant(INTERNAL, ttl="10s")
    site.serve("rent")
    page.submit(site.office, None, under=INTERNAL)
    site.sleep(20)

    assert calls == [1]


def test_a_worker_pauses_while_it_may_claim_nothing_that_it_serves(site):
    def states():
        return [it["state"] for it in site.office.ask("worker_list")]

    site.grant(INTERNAL, ttl="10s")
    site.cluster.start("rent", lambda m: m.serve(lambda task: "done", under=INTERNAL))
    site.until(lambda: states() == ["paused"])
    task = site.office.create("Page", under=INTERNAL)
    site.grant(INTERNAL)

    assert site.office.result(task, 60) == "done"
    site.until(lambda: states() == ["idle"])


def test_a_task_that_no_worker_may_take_says_so(site):
    page = site.app.handler(name="page")(lambda task: None)
    site.serve("rent")
    task = page.submit(site.office, None, under=INTERNAL)
    site.until(lambda: site.wait_of(task).get("code") == "no_rights", 5)
    assert not site.wait_of(task)["needs_person"]
    site.leap("11m")

    causes = site.office.ask("report")["causes"]
    assert [(it["code"], it["needs_person"]) for it in causes] == [("no_rights", True)]
