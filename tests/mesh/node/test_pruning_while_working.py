"""A node with all of its services and open calls goes on across the swap of a pruning."""

from __future__ import annotations

import gc
import weakref
from collections import Counter
from functools import partial

import pytest
import trio

from mesh.api.embedded import with_services
from mesh.core.errors import Replaced
from mesh.features.index.service import index_of
from mesh.features.query import activity
from mesh.operations.timeslice import TimeSlices
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import add_tasks, agree, invited, prune, running
from tests.waiting import until


def serving(home, *peers):
    return with_services(running(home, *peers), serve=False, housekeeping=True)


@pytest.mark.full
async def test_agents_keep_their_claims_and_the_old_state_is_freed(tmp_path):
    runs, may_end, results = Counter(), trio.Event(), []

    async def handler(task):
        runs[task.input] += 1
        await may_end.wait()
        return task.input

    async def collect():
        results.extend([done.result async for done in a.map(range(40))])

    async with (
        serving(founded(tmp_path / "a")) as a,
        serving(await invited(a, tmp_path / "b")) as b,
        trio.open_nursery() as nursery,
    ):
        done = await add_tasks(a, 6, done=True)
        await agree(a, b)
        nursery.start_soon(collect)
        nursery.start_soon(partial(b.serve, handler, under="/", jobs=4))
        await until(lambda: len(runs) == 4)
        for name in ("list", "ready", "prime", "stats", "status", "agents", "report"):
            await b.ask(name)
        old = [weakref.ref(node.replica.store) for node in (a, b)]
        await prune(a, done[:1])
        await agree(a, b)
        with trio.fail_after(30):
            while any(store() for store in old):
                await trio.sleep(2)
                gc.collect()
        may_end.set()
        for task in done[1:]:
            await prune(a, [task])
        await until(lambda: results)
        # A node that stops while it fetches a pruning logs that as a failure.
        await agree(a, b)
        nursery.cancel_scope.cancel()
    assert sorted(results) == sorted(runs.elements()) == list(range(40))
    for node in (a, b):
        assert '"error"' not in node.home.log_path.read_text()


async def test_a_read_that_spans_the_swap_is_repeated(tmp_path, monkeypatch):
    class PrunesOnce(TimeSlices):
        async def next(self):
            if node.prunings.own is None:
                await prune(node, done)

    async with serving(founded(tmp_path / "a")) as node:
        done, old = await add_tasks(node, 3, done=True), node.replica.entry_store
        await node.ask("create", title="stays")
        monkeypatch.setattr(activity, "TimeSlices", PrunesOnce)
        assert await node.ask("log") == await node.ask("log") != []
        with pytest.raises(Replaced):
            old.touching(done[0])


async def test_the_index_loses_the_pruned_rows(tmp_path):
    async with serving(founded(tmp_path / "a")) as node:
        gone, _ = await add_tasks(node, 2, done=True)
        assert len(await node.ask("search", text="title")) == 2
        await prune(node, [gone])
        assert node.replica.store.finder is index_of(node)
        assert len(await node.ask("search", text="title")) == 1
