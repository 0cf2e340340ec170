"""Where a session polls, a run that has lost its claim leaves the session's next claim alone."""

import anyio
import pytest

import mesh
from tests.waiting import until


@pytest.mark.parametrize("first_run", ["returns", "raises", "is_interrupted"])
async def test_earlier_run_does_not_end_the_claim_of_another_job(tmp_path, first_run):
    events = []

    async def handler(task):
        events.append(f"{task.attempt} begins")
        if task.attempt == 2:
            await until(lambda: "1 is settled" in events)
            return "second"
        with anyio.CancelScope(shield=True):
            await m.agent("person").ask("release", node=task.id, force=True)
            await until(lambda: "2 begins" in events)
        if first_run == "is_interrupted":
            await anyio.sleep_forever()
        if first_run == "raises":
            raise ValueError("too late")
        return "first"

    async def job():
        task = await anext(m.work())
        async with task:
            task.result = await handler(task)
        events.append(f"{task.attempt} is settled")

    async with mesh.connect(f"sqlite:{tmp_path / 'tasks.db'}") as m:
        task = await m.create("refund")
        async with anyio.create_task_group() as group:
            group.start_soon(job)
            group.start_soon(job)
        assert await m.result(task, timeout_s=0) == "second"
    assert events == ["1 begins", "2 begins", "1 is settled", "2 is settled"]
