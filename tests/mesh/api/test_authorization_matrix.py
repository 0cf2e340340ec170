"""
Every write, through every interface, as every role and token kind, against protected items.

The calls come from the operation registry, so a new operation is covered as soon as it has a spec.
The test does not predict whether a call succeeds. It checks what must hold afterwards.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import trio
from attrs import define, evolve, field

from capability import permissions
from mesh import connect
from mesh.api.socket.server import bind_socket, serve
from mesh.core.errors import MeshError
from mesh.operations.specs import OPERATIONS
from mesh.transport import tcp
from mesh.triggers.trigger import read_trigger
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.roles import BUILT_IN_ROLES
from tests.mesh.api.generated_calls import (
    ELSEWHERE,
    GATE,
    PARENT,
    PROGRAM,
    TARGET,
    Call,
    Interfaces,
    calls_of_operation,
    operation_calls,
    rest_calls,
    tool_calls,
)
from tests.mesh.api.http.sites import Site
from tests.mesh.features.members import LOOPBACK, Member, Members, browser_secret, mesh_of

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]

TOKENS: dict[str, dict[str, Any]] = {
    "read token": {"may": ["read"]},
    "work token": {"may": ["work"]},
    "all token": {"may": ["all"]},
    "single-operation token": {"may": ["update", "move", "done", "trigger_pause", "mcp"]},
    "browser token": {},
    "confined token": {"under": "/inside"},
    "confined all token": {"under": "/inside", "may": ["all"]},
    "confined read token": {"under": "/inside", "may": ["read"]},
    "token confined elsewhere": {"under": "/outside", "may": ["all"]},
}
KINDS = ("gated", "exclusive", "trigger")
#: The combinations that `make test-full` tries; `make slow` tries the others.
QUICK = {("worker", "gated"), *(("work token", kind) for kind in KINDS)}
#: Callers that must not be able to change anything under test.
UNPRIVILEGED = {"observer", "read token", "confined read token", "token confined elsewhere"}


@define
class Scenario:
    """Anna's node, which owns the targets, and the caller's node, which may be the same."""

    members: Members
    caller: str
    node: Member
    interfaces: Interfaces
    elsewhere: str
    numbers: Iterator[int] = field(factory=count)

    @property
    def anna(self) -> Member:
        return self.members.anna

    def has(self, perms: int) -> bool:
        return self.caller not in BUILT_IN_ROLES or bool(BUILT_IN_ROLES[self.caller].perms & perms)

    async def wait_for_sync(self) -> None:
        if self.node is not self.anna:
            await self.members.agree(self.anna, self.node)

    async def new_target(self, kind: str) -> dict[str, str]:
        """Create a protected item in a project of its own, and return the ids for a call."""
        anna = self.anna
        parent = await anna.new(f"p{next(self.numbers)}", kind="project", under="/inside")
        if kind == "gated":
            await anna.do("gate_add", name=GATE, run=PROGRAM, where="labels = code", on=parent)
            target = await anna.new("gated", under=parent, set={"labels": "code"})
        elif kind == "exclusive":
            target = await anna.new("exclusive", under=parent, exclusive=True)
            await anna.do("claim", "holder", node=target)
        else:
            offline = Member(evolve(anna.context, is_running=False))
            trigger = {"type": "event", "when": "priority = 0", "spawn": PROGRAM, "under": parent}
            target = (await offline.do("trigger_add", **trigger))["id"]
        await self.wait_for_sync()
        return {TARGET: target, PARENT: parent, ELSEWHERE: self.elsewhere}

    def spawn_triggers(self, parent: str) -> dict[bytes, object]:
        """Return the effective settings of the triggers that start a program on anna's machine."""
        replica, parent_id = self.anna.node.replica, id_bytes(parent)
        assert parent_id is not None
        triggers = (read_trigger(replica, child) for child in replica.store.siblings(parent_id))
        return {
            trigger.node: evolve(trigger, title="")
            for trigger in triggers
            if trigger is not None and trigger.program and trigger.owner == replica.author
        }


@asynccontextmanager
async def open_scenario(folder: Path, caller: str) -> AsyncIterator[Scenario]:
    async with mesh_of(folder) as members, trio.open_nursery() as nursery:
        anna = members.anna
        await anna.new("outside", kind="project")
        inside = await anna.new("inside", kind="project")
        elsewhere = await anna.new("elsewhere", kind="project", under=inside)
        await anna.do("voters_add", who="anna")
        node = await members.join("bob", role=caller) if caller in BUILT_IN_ROLES else anna
        options = TOKENS.get(caller, {"may": ["all"]})
        if caller == "browser token":
            secret = browser_secret(node.node, "caller")
        else:
            secret = (await node.do("token_create", **options, **{"as": "caller"}))["token"]
        web, stop = await tcp.bind(LOOPBACK), trio.Event()
        with bind_socket(node.node.home) as listener:
            nursery.start_soon(serve, node.node, listener, stop, web)
            site = Site(node.node, tcp.bound_addresses(web)[0][1], secret)
            async with connect(home=node.node.home.path, session="caller") as session:
                yield Scenario(members, caller, node, Interfaces(site, session), elsewhere)
            stop.set()
            nursery.cancel_scope.cancel()


def calls_of(caller: str) -> Iterator[tuple[str, Call]]:
    """Yield (interface, call). A token can use only HTTP; a member also has its node's socket."""
    by_interface = {"http": operation_calls, "rest": rest_calls, "mcp_http": tool_calls}
    if caller not in TOKENS:
        by_interface |= {"cli": operation_calls, "sdk": operation_calls, "mcp_stdio": tool_calls}
    return ((name, call) for name, calls in by_interface.items() for call in calls())


async def check_gated(scenario: Scenario, call: Call, task: str) -> None:
    view = await scenario.node.do("show", node=task)
    if view["status"] == "completed":
        assert scenario.has(permissions.APPROVE) and call.args.get("override"), (
            "completed unchecked"
        )
        return
    # Nor may the call have removed the gate, unless the caller may waive gates.
    is_agent = (
        scenario.caller in TOKENS
        and "all" not in scenario.caller
        and "browser" not in scenario.caller
    )
    if is_agent or not scenario.has(permissions.APPROVE | permissions.PLAN):
        with suppress(MeshError):
            await scenario.node.do("done", "caller", node=task)
        assert (await scenario.node.do("show", node=task))["status"] != "completed", "gate escaped"


async def check_exclusive(scenario: Scenario, call: Call, task: str) -> None:
    view = await scenario.anna.do("show", node=task)
    holder = (view["claim"] or {}).get("session")
    if view["status"] == "completed":
        assert scenario.has(permissions.APPROVE) and call.args.get("override"), "not by its holder"
    elif holder != "holder":
        assert holder is None, "a second holder"
        assert scenario.has(permissions.APPROVE), "taken from its holder"


@pytest.mark.full
@pytest.mark.parametrize(
    ("caller", "kind"),
    [
        pytest.param(caller, kind, marks=() if (caller, kind) in QUICK else pytest.mark.slow)
        for caller in ("owner", *BUILT_IN_ROLES, *TOKENS)
        for kind in KINDS
    ],
)
async def test_no_call_breaks_a_protection(tmp_path: Path, caller: str, kind: str) -> None:
    statuses: Counter[int] = Counter()
    failures = []
    async with open_scenario(tmp_path, caller) as scenario:
        ids = await scenario.new_target(kind)
        for interface, template in calls_of(caller):
            call, table = template.with_ids(ids), scenario.node.node.replica.table
            entries, triggers = table.last, scenario.spawn_triggers(ids[PARENT])
            before = caller in UNPRIVILEGED and await scenario.anna.do("tree", node=ids[PARENT])
            status = await getattr(scenario.interfaces, interface)(call)
            statuses[status] += 1
            await scenario.node.node.seal()
            has_written = table.last != entries
            if has_written:
                await scenario.wait_for_sync()
            try:
                assert status != 500, "internal error"
                if not has_written:
                    continue
                if caller in UNPRIVILEGED:
                    assert await scenario.anna.do("tree", node=ids[PARENT]) == before, "changed"
                is_owner = caller == "owner" and interface in {"cli", "sdk"}
                may_spawn = caller in {"owner", "all token"} and call.name.startswith("trigger_")
                if not is_owner and not may_spawn:
                    assert scenario.spawn_triggers(ids[PARENT]) == triggers, "trigger changed"
                if kind != "trigger":
                    check = check_gated if kind == "gated" else check_exclusive
                    await check(scenario, call, ids[TARGET])
            except AssertionError as error:
                failures.append(f"{interface} {template}: {str(error).splitlines()[0]}")
            ids = await scenario.new_target(kind)
    assert not failures, "\n".join(failures)
    # Most generated calls must get past validation, or the test would prove little.
    assert statuses[400] < statuses.total() / 3, statuses


@pytest.mark.full
async def test_no_operation_leaks_outside_data_to_a_confined_token(tmp_path: Path) -> None:
    async with open_scenario(tmp_path, "confined token") as scenario:
        anna, site = scenario.anna, scenario.interfaces.site
        secrets = {"description": "SECRET", "branch": "SECRET"}
        blocker = await anna.new("SECRET open", under="/outside", priority="0", set=secrets)
        finished = await anna.new("SECRET finished", under="/outside", set=secrets)
        await anna.do("done", node=finished, result="SECRET")
        await anna.do("ask", "SECRET", node=await anna.new("SECRET question"), text="SECRET")
        await anna.do("claim", "SECRET", node=await anna.new("SECRET claimed"))
        await anna.do("remember", text="SECRET")
        await anna.do("error_add", text="SECRET error", fix="SECRET")
        await anna.do("tell", to="all", text="SECRET")
        parent = await anna.new("project", kind="project", under="/inside")
        operations = [spec for spec in OPERATIONS.values() if spec.subtree is not None]
        for operation in (spec for spec in operations if not spec.is_stream):
            for template in calls_of_operation(operation):
                links = {"depends_on": [finished], "related": [blocker], "blocks": [blocker]}
                task = await anna.new("task", under=parent, set=links)
                waiting = await anna.new("waiting", under=parent, after=[blocker])
                call = template.with_ids({TARGET: task, PARENT: parent, ELSEWHERE: waiting})
                response = await site.ask("POST", f"/v1/op/{call.name}", call.args)
                assert response.status != 500 and b"SECRET" not in response.body, (
                    call,
                    response.body,
                )
                await anna.do("archive", node=[task, waiting])
