"""`--trust`: which tasks a worker takes, and how `why` and `revoke` explain the others."""

from __future__ import annotations

import json
import re

import pytest

from capability.ops import NS_PLAIN
from mesh.core.errors import Denied, NotFound
from mesh.core.writes import SetRegister
from mesh.worknode.items.overlaps import CREATED_BY
from mesh.worknode.syntax.text import id_bytes, node_value
from tests.cli.conftest import founded, fresh, machine, running
from tests.mesh.features.members import mesh_of

__all__ = ["founded", "fresh", "machine", "running"]

AGENT = "@worker-1:1:1"


async def offered(member, *names):
    return {task["title"] for task in await member.do("ready", trust=list(names))}


async def reason(member, task, **arguments):
    return (await member.do("why", node=task, **arguments))[0]["why"]


@pytest.mark.full
async def test_only_tasks_whose_instructions_trusted_members_wrote_are_offered(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, ben, carl = members.anna, await members.join("ben"), await members.join("carl")
        names = ("Clean", "Prioritized", "Retitled", "Described", "Commented", "Asked", "Fed")
        task = {name: await anna.new(name) for name in names}
        project = await anna.new("Shop", kind="project")
        await anna.new("Inherits", under=project)
        await anna.new("Builds", after=[first := await anna.new("First")])
        await anna.do("claim", AGENT, node=task["Asked"])
        await anna.do("ask", AGENT, node=task["Asked"], text="Which?")
        await ben.new("Ben's")
        await members.agree(anna, ben, carl)
        await carl.new("Carl's")
        await carl.do("update", node=task["Prioritized"], priority="1")
        await carl.do("update", node=task["Retitled"], title="Retitled!")
        await carl.do("update", node=task["Described"], description="Do more")
        await carl.do("update", node=task["Fed"], set=[["payload", "more"]])
        await carl.do("update", node=project, description="Do more")
        await carl.do("comment", node=task["Commented"], text="Do more")
        await carl.do("answer", node=task["Asked"], text="Do more")
        await carl.do("done", node=first, result="Do more")
        await members.agree(anna, ben, carl)
        assert await offered(anna, "me") == {"Clean", "Prioritized"}
        assert await offered(anna, "ben") == {"Clean", "Prioritized", "Ben's"}
        assert len(await offered(anna, "ben", "carl")) == len(await offered(anna)) == 11
        with pytest.raises(NotFound):
            await offered(anna, "nobody")


async def test_why_names_the_writer_and_a_person_can_vouch_for_that_text_only(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, carl = members.anna, await members.join("carl")
        task = await carl.new("Carl's")
        await members.agree(anna, carl)
        assert await reason(anna, task) is None
        assert (await anna.do("worker_claim", AGENT, trust=["me"]))["task"] is None
        why = await reason(anna, task)
        assert "carl wrote its title" in why
        vouch = {"node": task, "add": [["vouched", re.search(r"vouched=(\w+)", why)[1]]]}
        await carl.do("update", **vouch)
        await members.agree(anna, carl)
        with pytest.raises(Denied):
            await anna.do("update", AGENT, **vouch)
        assert await offered(anna, "me") == set()
        await anna.do("update", **vouch)
        assert await offered(anna, "me") == {"Carl's"}
        await carl.do("comment", node=task, text="One more thing")
        await members.agree(anna, carl)
        assert "comment" in await reason(anna, task)


async def test_what_an_agent_writes_has_the_trust_of_its_task(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, carl = members.anna, await members.join("carl")
        theirs, own, other = (
            await carl.new("Carl's"),
            await anna.new("Own"),
            await anna.new("Other"),
        )
        await members.agree(anna, carl)
        for task, title in ((own, "From own"), (theirs, "From Carl's")):
            await anna.do("claim", AGENT, node=task)
            await anna.do("create", AGENT, title=title)
            if task == theirs:
                await anna.do("comment", AGENT, node=other, text="Do more")
            await anna.do("done", AGENT, node=task)
        assert await offered(anna, "me") == {"From own"}
        assert await offered(anna, "carl") == {"From own", "From Carl's", "Other"}


@pytest.mark.full
def test_an_imported_issue_has_the_trust_of_its_author(tmp_path, machine):
    def issue(number, author, *commenters):
        at = "2026-01-01T00:00:00Z"
        comments = [{"author": {"login": n}, "body": "Hi", "createdAt": at} for n in commenters]
        url = f"https://forge.example/acme/shop/issues/{number}"
        fields = {"number": number, "title": f"Issue {number}", "url": url, "state": "OPEN"}
        return {**fields, "comments": comments, **({"author": {"login": author}} if author else {})}

    issues = [issue(1, "ana"), issue(2, "zed"), issue(3, "ana", "zed"), issue(4, None)]
    (tmp_path / "issues.json").write_text(json.dumps(issues))
    (tmp_path / "list.md").write_text("- [ ] From my list\n")
    node = machine("one")
    node.ok("init")
    for name in ("issues.json", "list.md"):
        node.ok("import", str(tmp_path / name))
    titles = {task["title"] for task in node.ok("ready", "--trust", "author:Ana")}
    assert titles == {"Issue 1", "From my list"}


async def test_a_gate_of_an_untrusted_member_is_not_run(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, carl = members.anna, await members.join("carl", role="root")
        await carl.do("gate_add", name="tests", run="true")
        await members.agree(anna, carl)
        task = await anna.new("Own")
        await anna.do("claim", AGENT, node=task)
        check = (await anna.do("done", AGENT, node=task))["checked_by"]["id"]
        assert await anna.do("ready", checks=True, trust=["me"]) == []
        assert [found["id"] for found in await anna.do("ready", checks=True, trust=["carl"])] == [
            check
        ]


async def test_a_task_has_the_trust_of_the_trigger_that_created_it(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, carl = members.anna, await members.join("carl")
        trigger = await carl.do("trigger_add", type="cron", when="@daily", create="Daily")
        await members.agree(anna, carl)
        # Any node may fire it, and then signs the task.
        task = id_bytes(await anna.new("Daily"))
        link = SetRegister(task, NS_PLAIN, CREATED_BY, node_value(id_bytes(trigger["id"])))
        await anna.context.submit([link])
        assert await offered(anna, "me") == set()
        assert await offered(anna, "carl") == {"Daily"}
        await members.agree(anna, carl)
        await carl.context.submit([SetRegister(task, NS_PLAIN, CREATED_BY, None)])
        await members.agree(anna, carl)
        assert await offered(anna, "me") == set()


async def test_revoke_lists_the_members_open_tasks_and_can_pause_them(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, carl = members.anna, await members.join("carl")
        await anna.new("Own")
        await carl.new("Carl's")
        await carl.do("done", node=await carl.new("Finished"))
        await members.agree(anna, carl)
        preview = await anna.do("revoke", who="carl", pause=True, dry_run=True)
        assert [task["title"] for task in preview["tasks"]] == ["Carl's"]
        assert await offered(anna) == {"Own", "Carl's"}
        assert (await anna.do("revoke", who="carl", pause=True, yes=True))["paused"]
        assert await offered(anna) == {"Own"}


@pytest.mark.full
def test_a_worker_leaves_untrusted_tasks_and_why_says_so(tmp_path, running):
    issue = {"number": 1, "title": "Theirs", "state": "OPEN", "author": {"login": "zed"}}
    (tmp_path / "issues.json").write_text(json.dumps([issue]))
    running.ok("import", str(tmp_path / "issues.json"))
    running.ok("create", "Own")
    assert running.run("work", "--trust", "nobody", "--", "true", cwd=tmp_path).returncode == 3
    run = running.run("work", "--trust", "me", "--until-empty", "--", "true", cwd=tmp_path)
    assert "Own" in run.stdout and "Theirs" not in run.stdout, run
    (theirs,) = running.ok("ready")
    assert "author:zed" in running.run("why", theirs["id"]).stdout
