"""A worker whose `under` is empty or missing takes no task, from a node or from a task file."""

import pytest

from mesh import UsageError, connect
from tests.mesh.api.sdk.serving import served


async def takes_nothing(session):
    refund = await session.create("Refund", under=await session.create("Refunds", kind="swarm"))
    with pytest.raises(UsageError, match="serve needs `under`"):
        await session.serve(lambda _: None, until_empty=True)
    for under in ("", " "):
        with pytest.raises(UsageError, match="under is empty"):
            await session.serve(lambda _: None, under=under, until_empty=True)
        with pytest.raises(UsageError, match="under is empty"):
            session.work(under=under)
        with pytest.raises(UsageError, match="under is empty"):
            await session.ask("ready", claim=True, under=under)
    assert [task.id for task in await session.ready(under="")] == [refund.id]


async def test_with_a_node(tmp_path):
    async with served(tmp_path / "a") as home, connect(home=home) as session:
        await takes_nothing(session)
        with pytest.raises(UsageError, match="under is empty"):
            await session.invite(under="")


async def test_with_a_task_file(tmp_path):
    async with connect(f"sqlite:{tmp_path / 'tasks.db'}") as session:
        await takes_nothing(session)
