"""Workers in different containers have the same process id, and are told apart all the same."""

import pytest

from mesh.core.sessions import Process
from mesh.features.runs import own_workers, paused_workers, takers
from mesh.storage.loop_registry import LoopRegistration, Trouble
from mesh.storage.worker_status import StatusWriter, WorkerStatus
from tests.mesh.features.members import mesh_of
from tests.mesh.features.statuses import PlayedWorker

OLD = Process(1, "100")
NEW = Process(1, "200")


def test_only_workers_with_the_same_id_get_long_names():
    names = paused_workers.worker_names([(OLD, 1), (NEW, 1), (NEW, 2), (Process(7, "9"), None)])
    assert list(names.values()) == ["1-1@100", "1-1@200", "1-2", "7"]


def test_the_short_name_of_an_older_node_is_understood():
    assert paused_workers.reason_of((OLD, 1), {"1-1": "no route"}) == "no route"


@pytest.mark.integration
async def test_only_the_broken_replica_is_listed_as_paused(tmp_path, monkeypatch):
    monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)
    for module in (own_workers, paused_workers):
        monkeypatch.setattr(module, "is_running", lambda _: True)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        for process, pause in ((OLD, ""), (NEW, "no route")):
            loop = LoopRegistration(anna.node.home.path, process, 1)
            loop.create()
            loop.write(Trouble(pause=pause))
            StatusWriter(loop.write_status).write(WorkerStatus(jobs=1), 0)
        # A machine publishes its workers once one of them has asked for a task.
        await PlayedWorker(anna).take()
        await paused_workers.publish(anna.node)
        await takers.publish(anna.node)
        await mesh.agree(anna, ben)
        for member in (anna, ben):
            states = {it["name"]: it["state"] for it in await member.do("worker_list")}
            assert (states["1-1@100"], states["1-1@200"]) == ("idle", "paused")
