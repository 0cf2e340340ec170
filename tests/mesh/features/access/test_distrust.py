"""A machine's past work can be invalidated at any time, and those who stay lose nothing unseen."""

import time
from contextlib import ExitStack, contextmanager

import pytest

import mesh
from cli.output.access import audit, revoke
from mesh.testing import Cluster

pytestmark = pytest.mark.full


@contextmanager
def mesh_of(**roles):
    with Cluster(["owner", *roles], roles=roles, virtual=True) as cluster, ExitStack() as stack:
        yield cluster, *(stack.enter_context(cluster.connect(it)) for it in cluster.names)


def causes(m, code):
    return [it for it in m.ask("report")["causes"] if it["code"] == code]


def in_doubt(m):
    return {task["title"] for it in causes(m, "revoked_input") for task in it["tasks"]}


def finish(cluster, m, under, result):
    cluster.converge()
    m.serve(lambda _: result, under=under, until_empty=True)
    cluster.converge()


def test_the_cutoff_of_a_removed_machine_moves_back_but_never_forward():
    with mesh_of(rent="worker") as (cluster, owner, rent):
        owner.create("Labels", kind="swarm")
        early = owner.create("early", under="/Labels")
        finish(cluster, rent, "/Labels", "sound")
        cluster.sleep("1m")
        late = owner.create("late", under="/Labels")
        finish(cluster, rent, "/Labels", "rubbish")
        owner.create("own", under="/Labels")
        finish(cluster, owner, "/Labels", "sound")
        owner.ask("revoke", who="rent", yes=True)
        assert [it.title for it in owner.list(by="rent")] == ["early", "late"]
        assert sum(it["nodes"] for it in owner.ask("regions")) == 1
        with pytest.raises(mesh.MeshError) as refused:
            owner.ask("revoke", who="rent", yes=True)
        assert "--since" in refused.value.hint

        for since in ("30s", "1s"):
            owner.ask("revoke", who="rent", since=since, yes=True)
            assert [owner.show(it)["stage"] for it in (early, late)] == ["done", "ready"]
        assert [it.title for it in owner.list(by="rent")] == ["early"]
        assert not causes(owner, "undone_writes"), "it does not stay"


def test_what_has_built_on_a_revoked_result_needs_a_person_until_it_is_redone_or_accepted():
    def write(task):
        return task.map("sections", [1, 2], under="/Rented")

    with mesh_of(rent="worker") as (cluster, owner, rent):
        for swarm in ("Rented", "Articles", "Own"):
            owner.create(swarm, kind="swarm")
        article = owner.create("article", under="/Articles")
        issue = owner.create("issue", under="/Own", after=[article])
        facts = owner.create("facts", under="/Rented")
        summary = owner.create("summary", under="/Own", after=[facts])
        owner.create("unrelated", under="/Own")
        cluster.start("owner", lambda m: m.serve(write, under="/Articles"))
        cluster.sleep("5s")
        finish(cluster, rent, "/Rented", "rubbish")
        owner.result(article)
        finish(cluster, owner, "/Own", "sound")
        assert not in_doubt(owner)
        assert "_mapped" not in audit(owner.ask("audit", what=article.id))

        expected = {"article", "issue", "summary"}
        for is_meant in (False, True):
            result = owner.ask("revoke", who="rent", since="1h", yes=is_meant)
            assert {it["title"] for it in result["built_on"]} == expected
        cluster.kill("rent")
        assert article.short in revoke(result)
        assert in_doubt(owner) == expected
        assert [it["code"] for it in owner.show(summary)["flags"]] == ["revoked_input"]

        finish(cluster, owner, "/Rented", "sound")
        cluster.sleep("4d", leap=True)
        assert in_doubt(owner) == expected
        owner.ask("comment", node=summary.id, text="The facts were right")
        owner.ask("reopen", node=article.id)
        cluster.sleep("5s")
        finish(cluster, owner, "/Rented", "sound")
        assert owner.result(article) == ["sound", "sound"]
        assert in_doubt(owner) == {issue.title}


@pytest.mark.parametrize("successor", ["owner", "branch"])
def test_a_parent_that_is_redone_with_its_revoked_children_is_in_no_doubt(successor):
    def write(task):
        return "text" if task.input else task.map("sections", [1, 2], under="/Articles")

    with mesh_of(rent="worker", branch="worker") as (cluster, owner, _, _):
        article = owner.create("article", under=owner.create("Articles", kind="swarm"))
        cluster.start("rent", lambda m: m.serve(write, under="/Articles"))
        owner.result(article)
        cluster.kill("rent")
        owner.ask("revoke", who="rent", since="1h", yes=True)
        cluster.converge()
        cluster.start(successor, lambda m: m.serve(write, under="/Articles"))

        assert owner.result(article) == ["text", "text"]
        assert not in_doubt(owner)


@pytest.mark.parametrize("other_scope", ["/Shop", "/Wiki"])
def test_an_offline_write_is_written_again_under_another_grant_or_else_named(other_scope, caplog):
    with mesh_of(lead="coordinator", laptop="validator") as (cluster, owner, lead, laptop):
        for project in ("Shop", "Wiki"):
            owner.create(project, kind="project")
        cluster.converge()
        lead.ask("grant", who="laptop", on="/Shop", role="worker")
        cluster.converge()
        owner.ask("grant", who="laptop", on=other_scope, role="worker")
        cluster.converge()
        cluster.unlink("laptop", ["owner", "lead"])
        task = laptop.create("Written on the train", under="/Shop")
        laptop.ask("comment", node=task.id, text="Only once")
        laptop.serve(lambda _: "done offline", under="/Shop", until_empty=True)
        cluster.kill("lead")
        owner.ask("revoke", who="lead", yes=True)
        cluster.link("laptop", "owner")
        cluster.converge()

        laptop.ask("sync")
        if other_scope == "/Wiki":
            assert "mesh adopt" in caplog.text
            (cause,) = causes(owner, "undone_writes")
            assert not owner.list(under="/Shop")
            owner.ask("adopt", who=cause["hint"].split()[-1], yes=True)
        else:
            assert "mesh adopt" not in caplog.text
            with pytest.raises(mesh.MeshError, match="nothing to restore"):
                owner.ask("adopt", who="laptop", yes=True)
        cluster.converge()
        cluster.kill("laptop")
        cluster.restart("laptop")
        cluster.converge()
        assert owner.result(task, timeout_s=1) == "done offline"
        assert str(owner.show(task)["fields"]["comments"]).count("Only once") == 1
        assert not causes(owner, "undone_writes")


def test_a_run_goes_on_if_its_claim_is_written_again():
    calls = []

    def work(task):
        task.step("draft", calls.append, "draft")
        time.sleep(30)
        task.step("send", calls.append, "send")
        return "sent"

    with mesh_of(lead="coordinator", laptop="validator") as (cluster, owner, lead, _):
        task = owner.create("Offer", under=owner.create("Shop", kind="project"))
        for granter in (lead, owner):
            cluster.converge()
            granter.ask("grant", who="laptop", on="/Shop", role="worker")
        cluster.converge()
        cluster.unlink("laptop", ["owner", "lead"])
        cluster.start("laptop", lambda m: m.serve(work, under="/Shop"))
        cluster.sleep("10s")
        cluster.kill("lead")
        owner.ask("revoke", who="lead", yes=True)
        cluster.link("laptop", "owner")
        assert owner.result(task, timeout_s=40) == "sent"
        assert (calls, len(cluster.verdict().runs)) == (["draft", "send"], 1)
