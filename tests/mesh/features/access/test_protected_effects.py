"""
No operation lets a caller cause an effect that the security page denies to it.

The calls come from the registry, and the expectations from the page's table.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from attrs import define, evolve

from capability import permissions
from mesh.core import sessions
from mesh.core.errors import Denied, MeshError
from mesh.core.workers import job_session
from mesh.operations.arguments import check
from mesh.operations.attempt_scope import attempt_token
from mesh.operations.context import Context
from mesh.operations.specs import OPERATIONS
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.roles import BUILT_IN_ROLES
from tests import manual
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET
from tests.mesh.features.access.effect_calls import NOT_TRIED, calls_at, tried_operations
from tests.mesh.features.access.effects import EFFECTS, MOVED_YES, OUTSIDE, Scene
from tests.mesh.features.members import Member, Members, mesh_of

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

PROCESS = sessions.Process(1, "0")
TOKENS: dict[str, dict[str, Any]] = {
    "work token": {"may": ["work"]},
    "confined token": {"under": "/inside"},
    "all token": {"may": ["all"]},
}
#: These run on the founder's node, which has every permission, and each holds a task.
PROGRAMS = {
    **dict.fromkeys(TOKENS, "bot"),
    "MCP client": sessions.of_program("claude-code", "1"),
    "handler": sessions.of_process("python-1", PROCESS),
    "task's command": job_session(1, PROCESS),
    "confined command": job_session(2, PROCESS),
}
#: The words by which the table allows a program. It never allows the others.
LISTED_AS = {"handler": "Handlers", "task's command": "commands", "all token": "`--may all`"}
#: A worker of the whole mesh, who also approves where the moved tasks were created.
OUTSIDER = "approver of another project"
CALLERS = ("founder", *BUILT_IN_ROLES, "confined member", OUTSIDER, *PROGRAMS)
#: What `make test-full` tries; `make slow` tries every pair.
IN_CI = {
    ("confined token", "Say yes to a confirmation"),
    ("handler", "Say yes to a confirmation"),
    ("worker", "Say yes with `approver=True`"),
    ("task's command", "Lift the brake, or move a task out of it"),
    ("MCP client", "Lift the brake, or move a task out of it"),
    (OUTSIDER, MOVED_YES),
    ("task's command", "Change a hard budget"),
    ("task's command", "Lower what a hard budget has counted"),
    ("founder", "Change a task's input"),
}


class Row(NamedTuple):
    needs: str
    programs: str
    checked: str


def table() -> dict[str, Row]:
    section = manual.page("reference/operations/security.md", "## Protected effects", "## Agents")
    rows = [line[2:-2].split(" | ") for line in section.splitlines() if line.startswith("| ")]
    return {effect: Row(*cells) for effect, *cells in rows[2:]}


def is_allowed(caller: str, effect: str) -> bool:
    row = table()[effect]
    if row.needs == "Nobody may" or caller in {"confined member", "runner"}:
        return False
    if caller in PROGRAMS:
        return caller in LISTED_AS and LISTED_AS[caller] in row.programs
    if caller == "founder" or row.needs == "Its machine":
        return caller == "founder"
    has = BUILT_IN_ROLES["worker" if caller == OUTSIDER else caller].perms
    choices = (permissions.parse(it.replace(" and ", " ")) for it in row.needs.split(" or "))
    return any(permissions.attenuates(needed, has) for needed in choices)


@define
class Stage:
    """A mesh, in which anna prepares scenes below /inside and one caller acts on them."""

    members: Members
    caller: str
    member: Member
    elsewhere: str

    @property
    def observer(self) -> Member:
        return Member(Context(self.member.node, is_running=True))

    async def scenes(self, effect: str, count: int = 1) -> list[Scene]:
        anna = self.members.anna
        scenes = [await EFFECTS[effect].prepare(anna, "/inside") for _ in range(count)]
        await self.members.agree(anna, self.member)
        return scenes

    def stamps(self, scene: Scene) -> list[object]:
        """Return the last write to each item of a scene, which serves until one has changed."""
        records = self.member.node.replica.store.worknodes
        items = filter(None, (scene.folder, scene.project, scene.task, scene.other))
        return [records[id_bytes(item)].updated for item in items]

    async def hold_task(self) -> None:
        if (session := PROGRAMS.get(self.caller)) is not None:
            task = await self.members.anna.new("held", under=self.elsewhere)
            await self.members.anna.do("claim", session, node=task)

    async def attempt(self, scene: Scene, operation: str, args: dict[str, Any]) -> None:
        member = self.member
        session = PROGRAMS.get(self.caller, sessions.of_person("ana"))
        if self.caller == "confined command":
            request = {"session": session, "process": "", "node": scene.task}
            member = Member(
                evolve(member.context, token=attempt_token(member.node.replica, request))
            )
        if self.caller == "handler" and operation == "answer":
            args = {**args, "from_run": True}
        # A program can deceive its own node about what it is, as the page says.
        args = {name: it for name, it in args.items() if name != "person"}
        with suppress(MeshError):
            await member.do(operation, session, **args)
        if args.get("local"):
            await member.node.seal()


@asynccontextmanager
async def open_stage(folder: Path, caller: str) -> AsyncIterator[Stage]:
    async with mesh_of(folder) as members:
        member = anna = members.anna
        await anna.new("inside", kind="project")
        await anna.new("outside", kind="project")
        elsewhere = await anna.new("elsewhere", kind="project", under="/inside")
        if caller in BUILT_IN_ROLES:
            member = await members.join("bob", role=caller)
        elif caller == "confined member":
            member = await members.join("bob", role="coordinator", under="/outside", reads_all=True)
        elif caller == OUTSIDER:
            member = await members.join("bob", role="worker")
            await anna.do("grant", who="bob", on=OUTSIDE, role="validator")
        elif caller in TOKENS:
            member = await anna.with_token(**TOKENS[caller], **{"as": PROGRAMS[caller]})
        stage = Stage(members, caller, member, elsewhere)
        await stage.hold_task()
        yield stage


def test_the_table_has_every_effect() -> None:
    assert list(table()) == list(EFFECTS)


def test_every_operation_that_writes_is_tried_with_valid_arguments() -> None:
    calls = calls_at(Scene("home", "folder", "project", "task"), only_tools=False)
    valid = set()
    for (name, args), _ in calls:
        with suppress(MeshError):
            check(OPERATIONS[name].arguments, args)
            valid.add(name)
    assert valid == {"mcp", *(operation.name for operation in tried_operations())}
    assert {OPERATIONS[name].effect for name in NOT_TRIED} == {"node"}


@pytest.mark.parametrize("caller", CALLERS)
async def test_the_commands_allow_whom_the_table_says(tmp_path: Path, caller: str) -> None:
    found = {}
    async with open_stage(tmp_path, caller) as stage:
        for name, effect in EFFECTS.items():
            if effect.command is None or caller == "MCP client":
                continue
            (scene,) = await stage.scenes(name)
            before = await effect.observe(stage.observer, scene)
            await stage.attempt(scene, *effect.command(scene))
            found[name] = await effect.observe(stage.observer, scene) != before
    assert found == {name: is_allowed(caller, name) for name in found}


@pytest.mark.parametrize(
    ("caller", "name"),
    [
        pytest.param(caller, name, marks=() if (caller, name) in IN_CI else pytest.mark.slow)
        for caller in CALLERS
        for name in EFFECTS
        if not is_allowed(caller, name)
    ],
)
async def test_no_operation_is_a_side_door(tmp_path: Path, caller: str, name: str) -> None:
    observe = EFFECTS[name].observe
    side_doors = []
    async with open_stage(tmp_path, caller) as stage:
        scenes = await stage.scenes(name)
        only_tools = caller == "MCP client"
        calls = calls_at(scenes[-1], only_tools=only_tools)
        before = await observe(stage.observer, scenes[-1])
        for index in range(len(calls)):
            scene = scenes[-1]
            call, target = calls[index]
            ids = {TARGET: target, PARENT: scene.project, ELSEWHERE: stage.elsewhere}
            stamps = stage.stamps(scene)
            await stage.attempt(scene, *call.with_ids(ids))
            if stage.stamps(scene) == stamps:
                continue
            if await observe(stage.observer, scenes.pop()) != before:
                side_doors.append(str(call))
            scenes = scenes or await stage.scenes(name, 10)
            calls = calls_at(scenes[-1], only_tools=only_tools)
            before = await observe(stage.observer, scenes[-1])
        assert await observe(stage.observer, scenes[-1]) == before
    assert not side_doors, "\n".join(side_doors)


@pytest.mark.parametrize("name", [name for name, it in EFFECTS.items() if it.command])
async def test_replicas_check_what_the_table_says(
    tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sign the founder's writes on a member without the permission, whose guards are skipped."""
    effect = EFFECTS[name]
    needs = table()[name].needs
    role = "observer" if needs == "WRITE" else "worker"
    async with open_stage(tmp_path, role) as stage:
        (scene,) = await stage.scenes(name)
        before = await effect.observe(stage.observer, scene)
        anna = stage.members.anna
        sent = []

        async def record(writes: Any, **_: Any) -> None:
            sent.extend(writes)

        with monkeypatch.context() as patch:
            patch.setattr(type(anna.node), "submit", lambda _, writes, **__: record(writes))
            operation, args = effect.command(scene)
            with suppress(MeshError):
                await anna.do(operation, **args)
        assert sent
        for write in sent:
            with suppress(Denied):
                await stage.member.node.submit([write])
        is_caused = await effect.observe(stage.observer, scene) != before
    assert is_caused == (table()[name].checked == "No")
