"""The incidents that a node keeps between two reports equal those that it would find afresh."""

from contextlib import suppress
from random import Random

import pytest

from mesh.core.errors import LocalError
from mesh.features.index.service import current_index
from mesh.features.reporting.finished import incidents
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.state import store
from mesh.worknode.state.routine import Grade
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.workload import evict
from tests.mesh.features.members import mesh_of


async def act(member, random, projects, tasks):
    task, project = random.choice(tasks), random.choice(projects)
    item = random.choice([task, project])
    acts = [
        ("archive", {"node": item}),
        ("unarchive", {"node": item}),
        ("cancel", {"node": item}),
        ("reopen", {"node": item}),
        ("move", {"node": item, "under": random.choice(projects)}),
        ("comment", {"node": task, "text": "It can stay"}),
        ("tell", {"to": item, "text": "Use euros", "person": True}),
    ]
    operation, arguments = random.choice(acts)
    with suppress(LocalError):
        await member.do(operation, "@pat", **arguments)


async def differences(tmp_path, monkeypatch, seed):
    """Let a person's acts arrive after the work has ended, as they do from across a split."""
    random, tasks, late, found, seen = Random(seed), [], [], [], 0

    async def delay(_, writes, **__):
        late.append(writes)

    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        projects = []
        kept = anna.node.services.get(incidents._Known)
        for number in range(40):
            # In a cancelled or archived project, no further task would finish.
            if number % 3 == 0:
                projects.append(await anna.new(f"Project {number}", kind="project"))
            tasks.append(await anna.new(f"Task {number}", under=projects[-1]))
            with monkeypatch.context() as offline:
                offline.setattr(type(anna.node), "submit", delay)
                await act(anna, random, projects[-2:], tasks[-1:])
            with suppress(LocalError):
                if number % 2:
                    await anna.do("claim", "agent", node=tasks[-1])
                    await anna.do("attach", "agent", node=tasks[-1], files=[__file__])
                await anna.do("done", "agent", node=tasks[-1])
            await anna.do("report")
            if late and random.random() < 0.6:
                with suppress(LocalError):
                    await anna.node.submit(late.pop(random.randrange(len(late))))
            else:
                await act(anna, random, projects, tasks)
            root = random.choice([None, id_bytes(random.choice(projects))])
            index, fresh = await current_index(anna.node), incidents._Known()
            if number % 4 == 3 and number > 10:
                await evict(anna)
            await incidents._update(kept, index, root)
            with monkeypatch.context() as thorough:
                thorough.setattr(store.Store, "grade", lambda *_: Grade.NOTABLE)
                await incidents._update(fresh, index, None)
            if flags_within(anna, kept, root) != (expected := flags_within(anna, fresh, root)):
                found.append(number)
            seen += bool(expected)
    assert seen
    return found


def flags_within(member, known, root):
    items = member.node.replica.store
    flagged = {task: flags for (task, *_), flags in known.flags.items() if flags}
    return {it: flagged[it] for it in flagged if root is None or root in lineage(items, it)}


@pytest.mark.full
@pytest.mark.parametrize("seed", range(3))
async def test_kept_incidents_equal_fresh_ones(tmp_path, monkeypatch, seed):
    assert await differences(tmp_path, monkeypatch, seed) == []


async def test_a_task_that_only_has_a_file_is_not_read(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, read = mesh.anna, []
        with_file, with_subtask = await anna.new("With a file"), await anna.new("With a subtask")
        subtask = await anna.new("Subtask", under=with_subtask)
        for task in (with_file, subtask, with_subtask):
            await anna.do("claim", "agent", node=task)
            if task == with_file:
                await anna.do("attach", "agent", node=task, files=[__file__])
            await anna.do("done", "agent", node=task)
        monkeypatch.setattr(incidents, "unhandled", lambda _, task: read.append(task) or [])
        await incidents._update(incidents._Known(), await current_index(anna.node), None)
        assert read == [id_bytes(with_subtask)]


@pytest.mark.full
async def test_a_grade_that_is_too_high_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(store, "grade_of", lambda _: Grade.UNEVENTFUL)
    assert await differences(tmp_path, monkeypatch, seed=0)


@pytest.mark.full
async def test_a_cache_that_misses_changes_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(incidents._Known, "forget_changed", lambda *_: None)
    assert await differences(tmp_path, monkeypatch, seed=0)
