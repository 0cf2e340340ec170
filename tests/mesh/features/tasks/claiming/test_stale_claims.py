"""A node that has a task, while its result is still on the way, hands it out on no path."""

from contextlib import asynccontextmanager

import pytest
import trio

from cli.output import tasks
from mesh.core.errors import Unavailable
from mesh.features.runs import worker_queue
from mesh.gossip.pull import Pull
from mesh.node import first_sync
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


@asynccontextmanager
async def returned(tmp_path, monkeypatch):
    """Yield ben, whose requests for what he has missed are answered once `deliver` is called."""
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        await anna.new("finished")
        await anna.new("held")
        await (await members.join("ben")).do("claim", "holder", node="/held")
        await members.close("ben")
        await anna.do("done", node="/finished")
        await anna.new("new")
        serve = Pull.serve
        monkeypatch.setattr(Pull, "serve", lambda *_: [])
        ben = await members.open("ben")
        await until(lambda: first_sync.missing_entries(ben.node))

        async def deliver():
            monkeypatch.setattr(Pull, "serve", serve)
            for link in list(ben.node._parts.links.open.values()):
                link.abort("reset")

        yield ben, deliver


async def test_no_path_hands_out_a_task_or_reads_as_empty(tmp_path, monkeypatch):
    async with returned(tmp_path, monkeypatch) as (ben, _):
        monkeypatch.setattr(first_sync, "CALL_WAIT_S_MAX", 0)
        monkeypatch.setattr(worker_queue, "_CATCH_UP_S", 0)
        for caller in ben, await ben.with_token(name="bot"):
            with pytest.raises(first_sync.CatchingUp):
                await caller.do("ready", claim=True)
        for name in "/finished", "/new":
            with pytest.raises(Unavailable):
                await ben.do("claim", "agent", node=name)
        assert await ben.do("ready", "agent", claim=True, waits=True) is None
        assert (await ben.do("backlog"))["later"]
        claim = await ben.do("worker_claim", "agent", until_empty=True)
        assert claim == {"task": None, "empty": False}
        taken = await ben.do("loop_take", "agent", count=5, until_empty=True, request="1")
        assert (taken["tasks"], taken["empty"]) == ([], False)

        await ben.do("claim", "holder", node="/held")
        done = await ben.do("done", "holder", node="/held", claim_next=True)
        assert (done["status"], done["next"]) == ("completed", None)
        assert first_sync.REASON in tasks.done(done)
        assert (await ben.do("show", node="/finished"))["attempts"] == []


@pytest.mark.parametrize("operation", ["ready", "worker_claim"])
async def test_a_waiting_claim_outlasts_a_reset_and_gets_new_work(tmp_path, monkeypatch, operation):
    async with returned(tmp_path, monkeypatch) as (ben, deliver), trio.open_nursery() as nursery:
        nursery.start_soon(deliver)
        if operation == "ready":
            task = await ben.do("ready", "agent", claim=True)
        else:
            task = (await ben.do("worker_claim", "agent", until_empty=True))["task"]
        assert task["title"] == "new"
