"""A restricted member's profile, agents, messages, events and alerts lie in its subtree."""

import asyncio

import pytest

import mesh
from capability.ops import NS_PLAIN, NS_SELF
from mesh.core.writes import AddToSet
from mesh.features.events.membranes import _emitted
from mesh.features.tasks.steering.instructions import corrections_of
from mesh.worknode.resumption.task_messages import READ_MARKS, is_read_for, read_mark, task_messages
from mesh.worknode.syntax.text import id_bytes, id_text, node_value
from mesh.worknode.system.folders import EVENTS, items_in
from mesh.worknode.system.node_profile import profile_id
from tests.restricted.refusals import noting_refusals
from tests.restricted.site import INTERNAL, PUBLIC, open_site

pytestmark = [pytest.mark.full, pytest.mark.integration]


def texts(session):
    return sorted(it["text"] for it in session.ask("inbox"))


def paths(site, kind):
    site.cluster.converge()
    return {it["path"].rpartition("/")[0] for it in site.office.list(kind=kind)}


def test_other_regions_see_its_worker_and_leave_it_its_tasks(site):
    where = []
    site.office.update(PUBLIC, set={"region": "gpu"})
    with noting_refusals() as refusals:
        for node in ("rent", "office"):
            site.cluster.start(
                node, lambda m, node=node: m.serve(lambda _: where.append(node), under="/Wiki")
            )
        site.sleep(10)
        for _ in range(6):
            site.office.create("Page", under=PUBLIC)
            site.sleep(2)

    assert (where, refusals) == (["rent"] * 6, [])
    assert "rent" in [it["node"] for it in site.office.ask("worker_list")]


def test_in_a_split_it_has_a_share_of_its_subtree_and_of_no_other(site):
    started = []
    site.office.update("/Wiki", set={"when_apart": "share"})
    for place in (PUBLIC, INTERNAL):
        for _ in range(8):
            site.office.create(place[6:], under=place, set={"not_before": "in 90 seconds"})
    for node in ("rent", "office"):

        def handle(task, node=node):
            started.append((task.title, node, task.id))

        site.cluster.start(node, lambda m, handle=handle: m.serve(handle, under="/Wiki"))
    site.sleep(20)
    site.cluster.partition("rent")
    site.sleep(100)

    assert len({task for *_, task in started}) == len(started) == 16
    assert ("Public", "rent") in {it[:2] for it in started}


def test_in_a_split_it_has_a_share_of_its_budget(site):
    paid = []
    site.office.set_budget(PUBLIC, cost=8)
    for node in ("rent", "office"):

        def pay(task, node=node):
            paid.append(node)
            task.spend(cost=1)

        site.cluster.start(node, lambda m, pay=pay: m.serve(pay, under="/Wiki"))
    site.sleep(20)
    site.cluster.partition("rent")
    site.sleep(40)
    for _ in range(8):
        site.office.create("Page", under=PUBLIC)
        site.rent.create("Page", under=PUBLIC)
    site.sleep(30)

    assert sorted(paid) == ["office"] * 4 + ["rent"] * 4


def test_it_reads_each_message_once_and_the_sender_sees_that(site, caplog):
    task = site.office.create("Page", under=PUBLIC)
    site.grant(site.office.create("Second", kind="project").id)
    site.rent.ask("claim", node=task.id)
    site.cluster.converge()
    for address in (task.id, "rent", "ada", "all"):
        site.office.ask("tell", to=address, text=f"to {address}")
    site.cluster.converge()

    assert "does not reach rent" in caplog.text, "a message to all may be about any project"
    assert len(texts(site.rent)) == 3
    assert texts(site.rent) == []
    site.cluster.converge()
    readers = [it["read_by"] for it in site.office.ask("inbox", sent=True)]
    assert readers == [[], *[["ada at rent"]] * 3]
    stored = {it["title"]: it["path"] for it in site.office.list(kind="message")}
    subtrees = (f"/test{PUBLIC}/", "/test/Second/")
    assert [title for title, path in stored.items() if not path.startswith(subtrees)] == ["to all"]
    with site.cluster.connect("office", session="bob") as bob:
        assert texts(bob) == ["to all"]


def test_a_correction_of_a_task_above_its_subtree_reaches_it_and_no_other_member(site):
    goal = site.office.create("Goal").id
    part = site.office.create("Part", under=goal).id
    page = site.office.create("Page", under=part).id
    site.grant(part)
    site.cluster.invite("other", under=INTERNAL, role="worker")
    site.rent.ask("claim", node=page)
    site.office.ask("tell", to=goal, text="Use blue")
    site.cluster.converge()

    async def corrections(node):
        return [(it.key, it.is_read) for it in corrections_of(node.replica, id_bytes(page))]

    assert texts(site.rent) == ["Use blue"]
    site.cluster.converge()
    [(key, is_read)] = site.cluster._thread("office").call(corrections)
    assert is_read
    assert site.cluster._thread("rent").call(corrections) == [(key, True)]
    with site.cluster.connect("other") as other:
        assert other.list(kind="message") == []


def test_it_answers_anyone_but_instructs_only_its_own_tasks(site):
    inside, outside = (site.office.create("Page", under=it).id for it in (PUBLIC, INTERNAL))
    site.cluster.converge()
    site.rent.ask("tell", to="office", text="Done soon")
    site.rent.ask("tell", to=inside, text="Use blue")
    with pytest.raises(mesh.NotFound):
        site.rent.ask("tell", to=outside, text="Use red")
    [message] = [it.id for it in site.rent.list(kind="message") if it.title == "Use blue"]
    site.rent.update(message, add={"recipients": outside})
    site.cluster.converge()

    async def told(node):
        return [len(task_messages(node.replica.store, id_bytes(it))) for it in (inside, outside)]

    assert site.cluster._thread("office").call(told) == [1, 0]
    assert texts(site.office) == ["Done soon"]


def test_it_cannot_mark_the_messages_of_others_as_read(site):
    task = site.office.create("Page", under=INTERNAL).id
    message = id_bytes(site.office.ask("tell", to=task, text="Use blue")["id"])
    site.rent.ask("rename", name="rented")
    site.cluster.converge()

    async def forge(node):
        profile = profile_id(node.replica.store, node.node_key)
        mark = read_mark(message, "bob at office")
        await node.submit([AddToSet(profile, NS_SELF, READ_MARKS, mark)])

    async def is_read(node):
        return is_read_for(node.replica.store, message, id_bytes(task))

    site.cluster._thread("rent").call(forge)
    site.cluster.converge()

    assert not site.cluster._thread("office").call(is_read)
    with site.cluster.connect("office", session="bob") as bob:
        bob.ask("claim", node=task)
        assert texts(bob) == ["Use blue"]


def test_on_a_bad_day_it_needs_nothing_outside_its_subtree(site):
    """
    Other tools' workers have needed wider rights at their start (prefect-helm 307), in background
    services (dask-kubernetes 916) and at a job's end (brigade 247).
    """

    @site.app.handler(timeout=5, retries=0)
    async def page(task, seconds: int) -> None:
        await task.step("write", asyncio.sleep, seconds)
        await task.spend(cost=1)

    site.cluster.invite("spare")
    with noting_refusals() as refusals:
        site.serve("rent", jobs=4)
        site.cluster.kill("spare")
        tasks = [page.submit(site.office, it, under=PUBLIC) for it in (4, 4, 60)]
        site.sleep(1)
        site.office.cancel(tasks[0])
        site.cluster.kill("rent")
        site.cluster.restart("rent")
        site.sleep(15)
        site.cluster.stop("rent")
        site.serve("rent")
        site.sleep(110)
        assert [site.office.show(it).stage for it in tasks] == ["cancelled", "done", "failed"]
        assert site.office.ask("prune", older_than="2s", yes=True)["items"]
        site.sleep(5)
        page.run(site.office, 0, under=PUBLIC)

    assert refusals == []
    assert [it["node"] for it in site.office.ask("worker_list")] == ["rent"]


def test_its_events_concern_only_its_subtree(site):
    public, internal = (site.office.show(it).id for it in (PUBLIC, INTERNAL))
    site.rent.ask("emit", type="built")
    with pytest.raises(mesh.Denied):
        site.rent.ask("emit", type="built", about="/Wiki")
    site.office.ask("emit", type="ordered", about=PUBLIC)
    site.office.ask("emit", type="ordered", about=INTERNAL)

    assert paths(site, "report") == {f"/test{PUBLIC}/_mesh/events", "/test/events"}
    [built] = [it.id for it in site.office.list(kind="report") if it.title == "built"]
    # Its node cannot name the item, but a modified one could.
    forged = AddToSet(id_bytes(built), NS_PLAIN, "related", node_value(id_bytes(internal)))
    site.cluster._thread("rent").call(lambda node: node.submit([forged]))
    site.cluster.converge()

    async def subjects(node):
        events = items_in(node.replica.store, EVENTS)
        return sorted(id_text(_emitted(node.replica, it)[0]) for it in events)

    assert site.cluster._thread("office").call(subjects) == sorted([public, public, internal])


@pytest.mark.parametrize("planned", [PUBLIC, "/Wiki"])
def test_its_breach_of_a_plan_raises_an_alert(site, planned, tmp_path):
    (tmp_path / ".git").mkdir()
    task = site.office.create("Page", under=PUBLIC)
    site.office.ask("plan_add", title="Plan", phase=["build: src/**"], on=planned)
    site.cluster.converge()
    site.rent.ask("claim", node=task.id)
    with pytest.raises(mesh.Precondition):
        site.rent.ask("plan_check", paths=["secrets.txt"], folder=str(tmp_path))

    assert paths(site, "alert") == {f"/test{PUBLIC}/_mesh/alerts"}


def test_its_agents_and_notes_are_stored_and_the_project_lists_only_its_work(site):
    site.office.create("Page", under=PUBLIC)
    site.rent.ask("agent_register", role="writer")
    site.rent.ask("rename", name="rented")

    assert f"/test{PUBLIC}/_mesh/agents" in paths(site, "agent")
    assert [it["name"] for it in site.office.ask("peers")] == ["rented"]
    assert [it.title for it in site.office.list(under=PUBLIC)] == ["Page"]
    assert [it["title"] for it in site.office.ask("tree", node=PUBLIC)] == ["Public", "Page"]
    assert site.office.show(PUBLIC)["children"] == 1
    site.rent.ask("remember", text="The wiki is in English")


def test_its_profile_follows_its_rights(site):
    site.rent.ask("rename", name="rent2")
    site.cluster.converge()
    site.office.ask("grant", who="rent2", on="/", role="worker", ttl="30s")
    site.sleep(5)
    site.rent.ask("agent_register")
    assert "/test/agents" in paths(site, "agent")
    site.sleep(30)

    with noting_refusals() as refusals:
        assert [it["name"] for it in site.office.ask("peers")] == ["rent2"]
        site.rent.ask("rename", name="rent3")
        site.rent.ask("agent_register", role="writer")
    site.cluster.converge()
    assert ([it["name"] for it in site.office.ask("peers")], refusals) == (["rent3"], [])


def test_its_agent_is_registered_when_it_claims_under_a_second_grant(site):
    task = site.office.create("Page", under=INTERNAL)
    site.rent.ask("rename", name="rented")
    site.cluster.converge()
    site.office.ask("grant", who="rented", on=INTERNAL, role="worker")
    site.office.ask("grant", who="rented", role="validation")
    site.sleep(3)
    site.rent.ask("claim", node=task.id)

    assert paths(site, "agent") == {f"/test{PUBLIC}/_mesh/agents"}
    assert site.office.show(task)["claim"]["agent"] is not None


def test_its_ticket_is_for_its_own_subtree():
    with open_site("member") as site:
        assert site.rent.invite(role="observer", no_address=True)
        with pytest.raises(mesh.Denied):
            site.rent.invite(role="observer", under="/")


def test_a_hint_advises_no_more_than_one_task_for_a_day(site):
    task = site.office.create("Page", under=INTERNAL)
    # Only a member that reads the task can name it.
    site.cluster.invite("reader", under=PUBLIC, role="worker", reads_all=True)
    with site.cluster.connect("reader") as reader, pytest.raises(mesh.Denied) as caught:
        reader.update(task, set={"priority": 1})
    assert caught.value.hint.endswith(f"mesh grant reader {task.id} --role worker --ttl 1d")
    for place, error in (("/", mesh.Denied), ("/Wiki", mesh.Denied), (INTERNAL, mesh.NotFound)):
        with pytest.raises(error) as caught:
            site.rent.create("Page", under=place)
        assert "mesh grant" not in caught.value.hint
