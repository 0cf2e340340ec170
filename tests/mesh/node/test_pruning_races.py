"""Races between a pruning and restores from the archive, which the simulator rarely draws."""

from __future__ import annotations

import pytest

from capability.ids import TRASH
from mesh.core.writes import Append, Create, Move
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import add_tasks, agree, invited, offline, prune, running

pytestmark = pytest.mark.full


async def archived_project(node):
    create = Create(node.replica.store.root, "project", nonce=bytes(16))
    (project,) = (await node.submit([create])).created
    (task,) = await add_tasks(node, 1, parent=project)
    await node.submit([Move(project, TRASH)])
    return project, task


async def write_offline(keeper, home, write):
    async with running(await invited(keeper, home)) as node:
        await agree(keeper, node)
    async with offline(home) as node:
        await node.submit([write])


async def test_a_stub_does_not_undo_another_members_restore(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        (project, task), root = await archived_project(a), a.replica.store.root
        await write_offline(a, tmp_path / "b", Append(project, 2, "comments", "late"))
        await write_offline(a, tmp_path / "c", Move(project, root))
        await prune(a, [project, task])
        for name, parent in (("b", TRASH), ("c", root)):
            async with running(tmp_path / name, a) as node:
                await agree(a, node)
            assert a.replica.store.parent(project) == parent


async def test_a_member_follows_after_restoring_the_kept_parent_of_a_pruned_task(tmp_path):
    async with running(founded(tmp_path / "a")) as a:
        (project, task), root = await archived_project(a), a.replica.store.root
        await write_offline(a, tmp_path / "b", Move(project, root))
        await prune(a, [task])
        async with running(tmp_path / "b", a) as b:
            await agree(a, b)
        assert a.replica.store.parent(project) == root
