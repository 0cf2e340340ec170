"""An empty value does not widen a right or a worker, whichever operation it is passed to."""

from __future__ import annotations

import json

import pytest

from mesh.core.errors import UsageError
from mesh.operations.specs import OPERATIONS
from tests.mesh.features.members import mesh_of

#: Optional arguments with these names usually limit something. A new one must be declared with
#: `is_limit`, or its operation be listed below.
USUAL_LIMITS = {"under", "on", "trust", "may", "ttl"}
NO_LIMIT = {
    "it names where something is created or moved": {
        *("create", "batch", "update", "edit", "decide", "remember", "error_add", "schedule"),
        "values_end",
        *("values_begin", "import_beads", "import_items", "issue_task", "landing_target_record"),
    },
    "it names what is watched or searched": {
        *("trigger_add", "escalation_set", "view_save", "steps_wait", "reopen", "cancel"),
    },
    "a wider rule allows less": {"gate_add", "plan_add", "plan_phase", "plan_check"},
}


def changing_operations():
    for operation in OPERATIONS.values():
        if operation.effect != "read" or any(it.name == "claim" for it in operation.arguments):
            yield operation


def test_each_argument_that_looks_like_a_limit_is_declared_or_explained():
    undeclared = {
        operation.name
        for operation in changing_operations()
        for argument in operation.arguments
        if argument.name in USUAL_LIMITS and not (argument.is_limit or argument.required)
    }
    assert undeclared == set().union(*NO_LIMIT.values())


async def test_each_limit_refuses_an_empty_value_and_changes_nothing(tmp_path):
    tried = set()
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Refund")
        before = (await anna.do("status"))["state_hash"]
        for operation in changing_operations():
            flags = {it.name: True for it in operation.arguments if it.name.startswith("claim")}
            for argument in (it for it in operation.arguments if it.is_limit):
                lists = [[], [""], ["anna", " "]] if argument.is_repeatable else []
                for empty in (*lists, *(() if argument.type == "texts" else ("", " \t"))):
                    with pytest.raises(UsageError, match=f"^{argument.name} is empty"):
                        await anna.do(operation.name, **flags, **{argument.name: empty})
                tried.add(f"{operation.name} {argument.name}")
        assert (await anna.do("status"))["state_hash"] == before
        assert (await anna.do("show", node=task))["stage"] == "ready"
        assert await anna.do("token_list") == []
    assert {"invite under", "grant on", "grant ttl", "token_create may", "ready label"} <= tried
    assert {"loop_take under", "worker_claim trust", "done under", "steal under"} <= tried


@pytest.mark.parametrize("query", ["ready", "list"])
async def test_a_query_takes_an_empty_subtree_for_the_whole_tree(tmp_path, query):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Refund")
        assert [it["id"] for it in await mesh.anna.do(query, under="")] == [task]
        assert (await mesh.anna.do("backlog", under=""))["ready"] == 1


async def test_a_limit_that_has_no_effect_may_be_empty(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Refund")
        assert (await mesh.anna.do("done", node=task, under=""))["status"] == "completed"


async def test_a_tool_of_mcp_claims_nothing_under_an_empty_subtree(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Refund")
        call = {"name": "ready", "arguments": {"claim": True, "under": ""}}
        message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call})
        result = (await mesh.anna.do("mcp", message=message))["reply"]["result"]
        assert result["isError"] and "under is empty" in result["content"][0]["text"]
        assert (await mesh.anna.do("show", node=task))["stage"] == "ready"
