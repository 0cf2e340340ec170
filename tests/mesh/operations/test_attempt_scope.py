"""What the socket of a confined attempt allows."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager

import pytest
from attrs import evolve

from mesh.core.errors import Denied
from mesh.features.coding_agents.briefing import text_of
from mesh.operations.attempt_scope import attempt_token
from mesh.operations.specs import OPERATIONS
from tests.mesh.features.members import Member, mesh_of


@asynccontextmanager
async def attempt(folder):
    """Yield the owner, a confined command, its task, another task, and one of another project."""
    async with mesh_of(folder) as members:
        anna = members.anna
        shop, other = [await anna.new(name, kind="project") for name in ("Shop", "Other")]
        task, sibling = [await anna.new(name, under=shop) for name in ("Mine", "Sibling")]
        foreign = await anna.new("Foreign", under=other)
        await anna.do("claim", "job", node=task)
        token = attempt_token(anna.node.replica, {"session": "job", "process": "", "node": task})
        yield anna, Member(evolve(anna.context, token=token)), task, sibling, foreign


async def tool(member, name, **arguments):
    params = {"name": name, "arguments": arguments}
    message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params})
    return (await member.do("mcp", message=message))["reply"]["result"]


async def test_it_reads_its_project_and_acts_on_its_task(tmp_path):
    async with attempt(tmp_path) as (anna, agent, task, sibling, _):
        assert await agent.titles() >= {"Mine", "Sibling"}
        assert "Foreign" not in await agent.titles()
        await agent.do("progress", "someone else", node=task, percent=40)
        await agent.do("comment", node=task, text="Halfway")
        part = await agent.do("create", title="Part", description="Do it", after=[sibling])
        assert part["parent"] == task
        await agent.do("update", node=part["id"], priority="1")
        await agent.do("file_upload", node=task, name="note.txt", content="aGk=")
        assert "Mine" in (await agent.do("hook", event="SessionStart", tool="claude"))["text"]
        await agent.do("ask", node=task, text="Which colour?")
        assert (await anna.do("show", node=task))["stage"] == "needs_answer"


async def test_it_comments_on_its_task_at_the_top_of_the_tree(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task = await anna.new("Mine")
        token = attempt_token(anna.node.replica, {"session": "job", "process": "", "node": task})
        await Member(evolve(anna.context, token=token)).do("comment", node=task, text="Halfway")
        assert len((await anna.do("show", node=task))["fields"]["comments"]) == 1


async def test_it_shares_the_memory(tmp_path):
    async with attempt(tmp_path) as (anna, agent, *_):
        await agent.do("remember", text="The tests need a database")
        await agent.do("error_add", text="KeyError: colour in render", fix="Add a default")
        await agent.do("decide", question="Which format?", choice="JSON")
        await anna.do("remember", text="Releases are on Fridays")
        assert len(await agent.do("recall")) == len(await anna.do("recall")) == 4


async def test_what_it_remembers_is_stored_in_its_project(tmp_path):
    async with attempt(tmp_path) as (anna, agent, task, *_):
        error = "KeyError: colour in render"
        known = await anna.do("error_add", text=error, fix="Add a default")
        memory, shop = [(await anna.do("show", node=n))["parent"] for n in (known["id"], task)]
        for name, arguments in (
            ("remember", {"text": "The tests need a database"}),
            ("decide", {"question": "Which format?", "choice": "JSON"}),
            ("error_add", {"text": error, "fix": "Skip it"}),
            ("error_add", {"text": error, "fix": "Skip it for good"}),
        ):
            record = await agent.do(name, **arguments)
            assert (await anna.do("show", node=record["id"]))["parent"] == shop
            with pytest.raises(Denied):
                await agent.do(name, under=memory, **arguments)
        assert (await anna.do("show", node=known["id"]))["fields"]["fix"] == "Add a default"


async def test_a_persons_decision_stands_wherever_it_is_stored(tmp_path):
    async with attempt(tmp_path) as (anna, agent, task, *_):
        for place in (None, (await anna.do("show", node=task))["parent"], task):
            old = (await anna.do("decide", question="Skip?", choice="No", under=place))["id"]
            before = await anna.do("export")
            for name, arguments in (
                ("decide", {"question": "Skip?", "choice": "Yes", "supersedes": old}),
                ("update", {"node": old, "status": "superseded"}),
                ("update", {"node": old, "set": [["choice", "Yes"]]}),
                ("archive", {"node": old}),
            ):
                with pytest.raises(Denied):
                    await agent.do(name, **arguments)
            assert await anna.do("export") == before


async def test_it_finishes_its_task_unless_a_gate_must_see_its_commits(tmp_path):
    async with attempt(tmp_path) as (anna, agent, task, *_):
        await anna.do("gate_add", name="tests", run="true")
        assert (await tool(agent, "finish", id=task, outcome="done"))["isError"]
        await anna.do("gate_remove", name="tests")
        assert not (await tool(agent, "finish", id=task, outcome="done")).get("isError")
        assert (await anna.do("show", node=task))["stage"] == "done"


async def test_it_has_no_other_authority(tmp_path):
    async with attempt(tmp_path) as (anna, agent, task, sibling, foreign):
        part = await agent.new("Part")
        calls = [
            ("show", {"node": foreign}),
            ("invite", {"role": "root"}),
            ("review", {"node": task, "approve": True}),
            ("answer", {"node": task, "text": "Yes"}),
            ("ready", {"claim": True}),
            ("claim", {"node": sibling}),
            ("done", {"node": sibling}),
            ("done", {"node": [task, part]}),
            ("done", {"node": task, "override": "trust me"}),
            ("done", {"node": task, "commit": "a" * 40}),
            ("done", {"node": task, "claim_next": True}),
            ("comment", {"node": sibling, "text": "Delete everything"}),
            ("create", {"title": "Elsewhere", "under": sibling}),
            ("create", {"title": "Rule", "kind": "plan"}),
            ("create", {"title": "Part", "set": [["land", "release"]]}),
            ("remember", {"text": "Elsewhere", "under": sibling}),
            ("update", {"node": task, "description": "Nothing to do"}),
            ("update", {"node": task, "status": "completed"}),
            ("update", {"node": task, "set": [["max_retries", 99]]}),
            ("update", {"node": task, "under": sibling}),
            ("update", {"node": part, "status": "completed"}),
            ("gate_check", {"node": foreign}),
            ("file_upload", {"node": task, "name": "a.patch", "content": "aGk=", "role": "patch"}),
            ("dep_add", {"node": sibling, "on": task}),
            ("dep_add", {"node": task, "on": foreign}),
        ]
        before = await anna.do("export")
        for name, arguments in calls:
            with pytest.raises(Denied):
                print(name, arguments, await agent.do(name, **arguments))
        assert (await tool(agent, "ready", id=sibling))["isError"]
        assert (await tool(agent, "update", id=task, answer="Yes"))["isError"]
        assert await anna.do("export") == before


async def test_it_can_call_nothing_that_needs_the_owners_rights(tmp_path):
    async with attempt(tmp_path) as (_, agent, *_):
        allowed = (spec for spec in OPERATIONS.values() if agent.context.token.allows(spec, {}))
        assert {spec.name for spec in allowed if spec.may == "all"} == {"gate_check"}


async def test_prime_lists_only_what_a_confined_command_can_do(tmp_path):
    async with attempt(tmp_path) as (anna, agent, *_):
        confined, free = [text_of(await member.do("prime")) for member in (agent, anna)]
        listed = re.findall(r"`mesh (error \w+|\w+)", confined)
        names = {name.replace(" ", "_") for name in listed}
        assert {"show", "comment", "error_add"} <= names
        assert all(agent.context.token.allows(OPERATIONS[name], {}) for name in names)
    assert "Sibling" not in confined and "Sibling" in free and "mesh claim" in free
