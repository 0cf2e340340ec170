"""
No action undoes offline work that its author had not seen.

One machine creates, moves and edits tasks while another calls an operation. The calls come from the
registry, so a new operation is tried by itself.
"""

import base64
import json
from contextlib import suppress

import pytest

from mesh.core.errors import MeshError, Precondition
from mesh.features.imports.items import Item, pack
from mesh.features.pruning.handlers import _archived
from mesh.operations.context import Context
from mesh.replica.state.orphans import OrphanIndex
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.lifecycle.machines import Machine
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, Call
from tests.mesh.features.access.effect_calls import operation_calls

pytestmark = pytest.mark.full

SECRET = "hunter2-hunter2"
EDIT = "Written offline."
UNSEEN = "archived_unseen"


#: These need a network or a disk. They only invite a member, claim a task or delete a file.
NOT_TRIED = {"invite", "ready", "steal", "worker_claim", "loop_take", "steps_once", "file_delete"}
#: Calls whose generated arguments would be refused, or would change nothing.
CHOSEN = [
    Call("close", {"node": TARGET, "duplicate_of": ELSEWHERE}),
    Call("update", {"node": TARGET, "set": {"status": "cancelled"}}),
    Call("update", {"node": TARGET, "set": {"description": "Rewritten."}}),
    Call("move", {"node": TARGET, "under": "/.trash/Old"}),
    Call("redact", {"node": TARGET, "secret": SECRET}),
    Call("batch", {"plan": json.dumps([{"title": "edited"}]), "under": TARGET}),
]


class Scene:
    """Ana's project has an epic with a task. Bo works on them offline."""

    def __init__(self):
        self.ana, self.bo = Machine("a"), Machine("b")

    async def prepare(self):
        ana = self.ana
        self.project = await self.new(ana, "Launch", kind="project", description=SECRET)
        self.elsewhere = await self.new(ana, "Elsewhere", kind="project")
        await ana.call("archive", node=await self.new(ana, "Old", kind="project"))
        self.epic = await self.new(ana, "epic", under=self.project, description=SECRET)
        self.edited = await self.new(ana, "edited", under=self.epic, description=SECRET)
        self.untouched = await self.new(ana, "untouched", under=self.epic)
        self.moved = await self.new(ana, "moved", under=self.elsewhere)
        await self.meet()
        return self

    async def new(self, machine, title, **arguments):
        return (await machine.call("create", title=title, **arguments))["id"]

    async def work_offline(self):
        bo = self.bo
        self.created = await self.new(bo, "created", under=self.epic)
        self.subtask = await self.new(bo, "subtask", under=self.edited)
        await bo.call("move", node=self.moved, under=self.epic)
        await bo.call("update", node=self.edited, append=EDIT)
        return {self.created, self.subtask, self.moved, self.edited}

    async def meet(self):
        now_ms = max(self.ana.now().wall_ms, self.bo.now().wall_ms) + 1_000
        for machine in self.ana, self.bo:
            machine.memory.tick(now_ms - machine.now().wall_ms)
        while await self.ana.hear(self.bo.entries) | await self.bo.hear(self.ana.entries):
            pass

    async def named(self, code=None):
        """Return the tasks that need a person, which must be the same on both machines."""
        assert self.ana.replica.state_hash() == self.bo.replica.state_hash()
        found = await named_by(self.ana, code)
        assert found == await named_by(self.bo, code)
        return found


async def named_by(machine, code=None):
    causes = (await machine.call("report"))["causes"]
    wanted = (it for it in causes if it["needs_person"] and code in {None, it["code"]})
    return {task["id"] for cause in wanted for task in cause["tasks"]}


async def undone(scene, target):
    """Do the offline work after Ana's call, and return what is lost when the machines meet."""
    tasks = await scene.work_offline()
    await scene.meet()
    lost = []
    named = None
    for task in tasks - set(map(id_text, scene.bo.tasks.open())):
        shown = await scene.bo.call("show", node=task, answer="full")
        # A person who ends a task by its name has decided. The edit stays, as checked below.
        if task == target and not shown["archived"]:
            continue
        named = await scene.named() if named is None else named
        if task not in named:
            lost.append(shown["title"])
    shown = await scene.bo.call("show", node=scene.edited, answer="full")
    if EDIT not in shown["fields"]["description"]:
        lost.append("the edit")
    if scene.bo.replica.store.parent(id_bytes(scene.moved)) != id_bytes(scene.epic):
        lost.append("the move")
    return lost


def is_tried(call):
    return call.name not in NOT_TRIED and not call.args.get("claim_next")


async def losses(target, calls, *, is_call_later):
    found = {}
    writers = set()
    scene = None
    for call in calls:
        if scene is None:
            scene = await Scene().prepare()
            (scene.ana if is_call_later else scene.bo).memory.tick(10_000)
        ids = {TARGET: getattr(scene, target), PARENT: scene.project, ELSEWHERE: scene.elsewhere}
        before = len(scene.ana.entries)
        name, arguments = call.with_ids(ids)
        with suppress(MeshError):
            await scene.ana.call(name, **arguments)
        if len(scene.ana.entries) > before:
            writers.add(name)
            if lost := await undone(scene, ids[TARGET]):
                found[str(call)] = lost
            scene = None
    return found, writers


@pytest.mark.parametrize(
    ("target", "is_call_later"),
    [
        ("epic", True),
        ("edited", False),
        pytest.param("epic", False, marks=pytest.mark.slow),
        pytest.param("edited", True, marks=pytest.mark.slow),
        pytest.param("project", True, marks=pytest.mark.slow),
        pytest.param("project", False, marks=pytest.mark.slow),
    ],
)
async def test_no_operation_undoes_offline_work(target, is_call_later):
    calls = filter(is_tried, [*operation_calls(), *CHOSEN])
    found, writers = await losses(target, calls, is_call_later=is_call_later)
    assert not found
    assert writers >= {"archive", "delete", "cancel", *(call.name for call in CHOSEN)}
    assert target != "edited" or "done" in writers


async def test_the_search_notices_a_silent_archiving(monkeypatch):
    monkeypatch.setattr(OrphanIndex, "open_tasks", lambda *_: {})
    found, _ = await losses("epic", [Call("archive", {"node": TARGET})], is_call_later=True)
    assert [sorted(it) for it in found.values()] == [["created", "edited", "moved", "subtask"]]


async def archived_meanwhile(target="project", *, is_later=True):
    scene = await Scene().prepare()
    (scene.ana if is_later else scene.bo).memory.tick(10_000)
    await scene.ana.call("archive", node=getattr(scene, target))
    tasks = await scene.work_offline()
    await scene.meet()
    return scene, tasks


@pytest.mark.parametrize("is_later", [True, False])
async def test_the_report_names_only_what_the_archiving_had_not_seen(is_later):
    scene, tasks = await archived_meanwhile(is_later=is_later)
    assert await scene.named(UNSEEN) == tasks
    assert set(map(id_text, scene.ana.astray.find())) == tasks - {scene.subtask}
    (cause,) = (await scene.ana.call("report"))["causes"]
    assert not cause["is_alert"]
    assert {it["title"]: it["message"].split()[0] for it in cause["tasks"]} == {
        "created": "created",
        "subtask": "created",
        "moved": "moved",
        "edited": "edited",
    }


async def test_work_that_either_side_had_seen_needs_no_person():
    scene = await Scene().prepare()
    await scene.work_offline()
    await scene.meet()
    await scene.ana.call("archive", node=scene.project)
    await scene.meet()
    await scene.bo.call("comment", node=scene.edited, text="For the record")
    knowingly = await scene.new(scene.bo, "for the archive", under=scene.epic)
    await scene.meet()
    assert await scene.named() == set()
    assert scene.ana.astray.find() == [id_bytes(knowingly)]


@pytest.mark.parametrize("work", ["comment", "reopen", "folder", "move away"])
async def test_other_offline_work_counts_too(work):
    scene = await Scene().prepare()
    ana, bo, task = scene.ana, scene.bo, scene.untouched
    if work == "reopen":
        await ana.call("done", node=task)
        await scene.meet()
        await bo.call("reopen", node=task)
    elif work == "comment":
        await bo.call("comment", node=task, text="We need this by Monday")
    elif work == "folder":
        task = scene.moved
        await bo.call("move", node=scene.elsewhere, under=scene.project)
    else:
        await bo.call("move", node=task, under=scene.elsewhere)
    ana.memory.tick(10_000)
    await ana.call("archive", node=task if work == "move away" else scene.project)
    await scene.meet()
    assert await scene.named(UNSEEN) == {task}


async def test_a_person_keeps_each_task_or_gives_it_up():
    scene, _ = await archived_meanwhile()
    await scene.bo.call("move", node=scene.created, under=scene.elsewhere)
    await scene.bo.call("archive", node=scene.moved)
    await scene.meet()
    assert await scene.named() == {scene.edited, scene.subtask}
    await scene.ana.call("unarchive", node=scene.project)
    await scene.meet()
    assert await scene.named() == set()


@pytest.mark.parametrize("target", ["project", "edited"])
async def test_a_second_archiving_covers_what_it_has_seen_and_no_more(target):
    scene, _ = await archived_meanwhile(target)
    carl = Machine("c")
    await carl.hear(dict(list(scene.ana.entries.items())[:8]))
    await scene.ana.call("archive", node=getattr(scene, target))
    await scene.meet()
    assert await scene.named() == set()
    await carl.call("comment", node=scene.edited, text="Wait")
    await scene.ana.hear(carl.entries)
    await scene.meet()
    assert await scene.named() == {scene.edited}


@pytest.mark.parametrize("is_later", [True, False])
async def test_prunings_keep_such_tasks_and_the_report_still_names_them(is_later):
    scene = await Scene().prepare()
    (scene.ana if is_later else scene.bo).memory.tick(10_000)
    # These entries go, and with them the proof of what the archiving had seen.
    await scene.ana.call("done", node=await scene.new(scene.ana, "over"))
    await scene.ana.call("archive", node=scene.project)
    tasks = await scene.work_offline()
    await scene.meet()
    for _ in range(2):
        scene.ana.prune()
        await scene.bo.follow(scene.ana)
        await scene.meet()
        assert await scene.named() == tasks


async def test_a_pruning_by_name_is_refused_until_a_person_has_given_the_work_up():
    scene, _ = await archived_meanwhile()
    context = Context(scene.ana, is_running=True)
    with pytest.raises(Precondition, match="had not seen"):
        _archived(context, scene.project)
    await scene.ana.call("archive", node=scene.project)
    assert _archived(context, scene.project) == id_bytes(scene.project)


@pytest.mark.parametrize("has_heard_of_archiving", [True, False])
async def test_work_that_arrives_after_the_pruning_is_listed_or_named(has_heard_of_archiving):
    scene = await Scene().prepare()
    tasks = await scene.work_offline()
    await scene.ana.call("archive", node=scene.project)
    if has_heard_of_archiving:
        await scene.bo.hear(scene.ana.entries)
    scene.ana.memory.tick(10_000)
    scene.ana.prune()
    await scene.bo.follow(scene.ana)
    await scene.meet()
    listed = set(map(id_text, scene.ana.tasks.open()))
    assert tasks <= listed | await scene.named()


async def test_a_dependency_that_was_added_offline_follows_a_duplicate_to_its_original():
    scene = await Scene().prepare()
    ana, bo = scene.ana, scene.bo
    duplicate, original = scene.untouched, scene.moved
    seen = await scene.new(ana, "seen", after=[duplicate])
    await ana.call("close", node=duplicate, duplicate_of=original)
    unseen = await scene.new(bo, "unseen", after=[duplicate])

    async def waiting():
        await scene.meet()
        found = [{it for it in (seen, unseen) if one.stage(it) == "waiting"} for one in (ana, bo)]
        assert found[0] == found[1]
        return found[0]

    assert bo.stage(unseen) == "waiting"
    assert await waiting() == {seen, unseen}
    await ana.call("dep_remove", node=seen, on=original)
    assert await waiting() == {unseen}
    await ana.call("reopen", node=duplicate)
    await ana.call("cancel", node=duplicate)
    assert await waiting() == set()
    await ana.call("reopen", node=duplicate)
    await ana.call("close", node=duplicate, duplicate_of=original)
    late = await scene.new(bo, "late", after=[duplicate])
    await scene.meet()
    assert ana.stage(late) == "waiting"
    await ana.call("done", node=original)
    assert id_bytes(late) in set(ana.tasks.search.ready(ana.now().wall_ms))


@pytest.mark.parametrize("status", ["pending", "cancelled", "completed"])
async def test_an_import_that_updates_keeps_offline_work(status):
    scene = await Scene().prepare()

    async def run_import(**fields):
        items = [Item("login", "login", "task", fields=fields)]
        content = base64.b64encode(pack(items)).decode()
        await scene.ana.call("import_items", content=content, name="tracker", under=scene.project)

    await run_import(description="First.")
    await scene.meet()
    (scene.edited,) = (it["id"] for it in await scene.bo.call("list") if it["title"] == "login")
    scene.ana.memory.tick(10_000)
    await run_import(description="Second.", status=status)
    assert await undone(scene, scene.edited) == []
    shown = await scene.bo.call("show", node=scene.edited, answer="full")
    assert "Second." in shown["fields"]["description"]


async def test_a_tenant_is_not_erased_with_a_task_that_its_archiving_had_not_seen():
    scene = await Scene().prepare()
    ana = scene.ana
    swarm = await scene.new(ana, "Support", kind="swarm")
    await ana.call("update", node=swarm, tenants=True)
    await scene.new(ana, "first", under=swarm, tenant="globex")
    await scene.meet()
    tenant = (await ana.call("archive", node="/Support/globex"))["id"]
    task = await scene.new(scene.bo, "second", under=swarm, tenant="globex")
    await scene.meet()
    assert await scene.named(UNSEEN) == {task}
    with pytest.raises(Precondition, match="had not seen"):
        _archived(Context(ana, is_running=True), tenant)
