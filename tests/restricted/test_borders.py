"""No move changes what a restricted member should read."""

import pytest

import mesh
from capability.ops import NS_PLAIN
from mesh.core.writes import AddToSet
from mesh.testing import Cluster
from mesh.triggers.effects import PROJECTS
from mesh.worknode.syntax.text import id_bytes, node_value
from tests.restricted.site import INTERNAL, PUBLIC

pytestmark = pytest.mark.full


def test_moves_across_the_border_are_refused_and_others_are_not(site):
    m = site.office
    inside, outside = (m.create("Page", under=it) for it in (PUBLIC, INTERNAL))
    other = m.create("Other", kind="project")
    folder = m.create("Folder", kind="project", under=PUBLIC)

    for item, parent in ((inside, INTERNAL), (outside, PUBLIC), (PUBLIC, other), ("/Wiki", other)):
        with pytest.raises(mesh.Precondition, match="because rent"):
            m.move(item, under=parent)
    with pytest.raises(mesh.Precondition, match="because rent"):
        m.ask("update", node=inside.id, under="/")

    m.move(inside, under=folder)
    m.move(outside, under=other)
    for item in (inside, m.show(PUBLIC)):
        m.ask("archive", node=item.id)
        m.ask("unarchive", node=item.id)
    assert site.alerts() == []


def test_the_member_cannot_move_an_item_out_or_between_its_subtrees(site):
    page = site.rent.create("Page", under=PUBLIC)
    site.grant(INTERNAL)

    for parent in ("/Wiki", INTERNAL):
        with pytest.raises(mesh.Denied):
            site.rent.move(page, under=parent)


def test_the_border_lasts_from_the_ticket_to_the_revocation(site):
    m = site.office
    inside, outside = (m.create("Page", under=it) for it in (PUBLIC, INTERNAL))
    m.invite(under=INTERNAL)

    with pytest.raises(mesh.Precondition, match="the ticket"):
        m.move(outside, under="/")
    site.leap("2h")
    m.ask("revoke", who="rent", yes=True)

    m.move(outside, under="/")
    m.move(inside, under="/")


@pytest.mark.parametrize("how", ["out", "in", "around"])
def test_a_subtree_with_an_earlier_move_is_refused_until_that_is_undone(how):
    with Cluster(["office"], virtual=True) as cluster, cluster.connect("office") as m:
        shared, other, first = (m.create(it, kind="project") for it in ("Shared", "Other", "First"))
        moved, parent, origin = {
            "out": (m.create("Page", under=shared), other, shared),
            "in": (m.create("Page", under=other), shared, other),
            "around": (shared, other, "/"),
        }[how]
        m.move(moved, under=parent)

        with pytest.raises(mesh.Precondition, match="was moved"):
            m.invite(under=shared)
        cluster.invite("rent", under=first)
        with pytest.raises(mesh.Precondition, match="was moved"):
            m.ask("grant", who="rent", on=shared.id)

        m.move(moved, under=origin)
        m.ask("grant", who="rent", on=shared.id)


def test_an_archived_item_counts_if_it_was_moved_out_and_not_if_it_was_moved_in():
    with Cluster(["office"], virtual=True) as cluster, cluster.connect("office") as m:
        source, target = (m.create(it, kind="project") for it in ("Source", "Target"))
        page = m.create("Page", under=source)
        m.move(page, under=target)
        m.ask("archive", node=page.id)

        with pytest.raises(mesh.Precondition, match="out of it"):
            m.invite(under=source)
        m.invite(under=target)


def test_a_concurrent_move_raises_an_alert_and_the_member_leaves_the_task_alone(site):
    m = site.office
    task = m.create("Job", under=INTERNAL)
    paused = m.create("Paused", kind="project")
    m.ask("pause", node=paused.id)
    site.cluster.invite("branch")
    site.cluster.partition("branch")
    with site.cluster.connect("branch") as branch:
        branch.move(task, under=paused)
    m.ask("grant", who="rent", on=INTERNAL, role="worker")
    site.cluster.heal()
    site.cluster.converge()

    site.until(lambda: "crossed_border" in site.alerts())
    assert site.rent.ask("ready") == []

    m.move(task, under=INTERNAL)
    site.cluster.converge()
    assert (site.alerts(), [it["id"] for it in site.rent.ask("ready")]) == ([], [task.id])


def test_a_schedule_above_the_subtree_creates_its_tasks_where_the_member_reads_them(site):
    done = []
    trigger = site.office.ask("trigger_add", type="cron", when="* * * * *", create="Page")
    project = node_value(id_bytes(site.office.show(PUBLIC).id))

    async def serve_project(node):
        await node.submit([AddToSet(id_bytes(trigger["id"]), NS_PLAIN, PROJECTS, project)])

    site.cluster._thread("office").call(serve_project)
    site.cluster.start("rent", lambda m: m.serve(lambda task: done.append(task.id), under=PUBLIC))
    site.until(lambda: len(done) == 2, seconds=200)
    site.cluster.converge()

    assert sorted(it.id for it in site.office.list(kind="task")) == sorted(done)
    assert site.alerts() == []
