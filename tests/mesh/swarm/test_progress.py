"""Progress is gossiped outside the log, and enters it with the task's next write."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import SOFT
from mesh.core.limits import FLUSH_INTERVAL_MS, SOFT_FLUSH_MS
from mesh.core.writes import Append, ClaimTask, FinishTask, SetRegister, Write
from mesh.swarm.progress import FULL_MS, Progress, Report
from mesh.worknode.lookup.reading import register
from mesh.worknode.state.store import PROGRESS
from simulations.host import Host
from tests.mesh.swarm.simulated import Scene


def working(hosts: int, tasks: int) -> Scene:
    """The first host holds all tasks, each in its own session, and has reported 40 %."""
    scene = Scene.of(hosts, latency_ms=1, tasks=tasks)
    for task in scene.tasks:
        scene.world.submit(scene.world.hosts[0], ClaimTask(task, 0), session=session(task))
    scene.run(1)
    for task in scene.tasks:
        report(scene, task, 40)
    scene.run(2)
    return scene


def session(task: WorknodeId) -> str:
    return f"@agent={task.hex()}"


def report(scene: Scene, task: WorknodeId, percent: int, *more: Write) -> None:
    write = SetRegister(task, *PROGRESS, percent)
    scene.world.submit(scene.world.hosts[0], write, *more, level=SOFT, session=session(task))


def shown(host: Host, task: WorknodeId) -> object:
    return register(host.running.replica, task, *PROGRESS)


def logged(scene: Scene) -> list[WorknodeId]:
    """Return the tasks whose progress is in the last host's log."""
    store = scene.world.hosts[-1].running.replica.store
    return [
        task
        for task in scene.tasks
        if any(key[:2] == PROGRESS for key in store.worknodes[task].cells)
    ]


def test_peers_show_reports_that_are_not_in_the_log_yet() -> None:
    scene = working(3, tasks=2)
    for percent in range(41, 71):
        report(scene, scene.tasks[0], percent)
        scene.run(1.1)
        for host in scene.world.hosts:
            assert [shown(host, task) for task in scene.tasks] == [percent, 40]
    assert logged(scene) == []
    assert len({host.running.replica.state_hash() for host in scene.world.hosts}) == 1
    scene.run(SOFT_FLUSH_MS / 1000)
    assert logged(scene) == scene.tasks
    assert scene.world.hosts[-1].running.replica.store.reported == {
        scene.world.hosts[0].signer.public: {}
    }


def test_each_report_waits_its_own_time_before_it_is_logged() -> None:
    scene = working(2, tasks=2)
    host, (early, late) = scene.world.hosts[0], scene.tasks
    # A note takes the task's report into the log, so its next report starts a new wait.
    report(scene, late, 50, Append(late, NS_COMMENT, "notes", "half"))
    scene.run(SOFT_FLUSH_MS / 2000)
    report(scene, late, 60)
    scene.run(SOFT_FLUSH_MS / 2000)
    assert early in logged(scene)
    assert list(host.running.replica.pending.nodes()) == [late]
    scene.run(SOFT_FLUSH_MS / 2000 + 1)
    assert not host.running.replica.pending


def test_a_result_or_a_note_takes_only_its_own_progress_into_the_log() -> None:
    scene = working(2, tasks=20)
    host, (done, noted, *_) = scene.world.hosts[0], scene.tasks
    report(scene, noted, 50, Append(noted, NS_COMMENT, "notes", "half"))
    before = host.disk.store.last_n()
    scene.world.submit(host, FinishTask(done, ok=True), session=session(done))
    scene.run(1)
    assert (host.disk.store.last_n() - before, logged(scene)) == (1, [done])
    scene.run(FLUSH_INTERVAL_MS / 1000)
    assert logged(scene) == [done, noted]


def test_a_report_survives_a_crash() -> None:
    scene = working(1, tasks=1)
    host = scene.world.hosts[0]
    host.die(is_power_loss=True)
    host.start()
    assert shown(host, scene.tasks[0]) == 40


def test_lost_deltas_are_repaired() -> None:
    scene = working(2, tasks=1)
    peer = scene.world.hosts[1]
    peer.running.replica.store.reported.clear()
    scene.run(FULL_MS / 1000)
    assert shown(peer, scene.tasks[0]) == 40


def test_only_fresh_signed_reports_of_the_holder_are_shown() -> None:
    scene = working(3, tasks=1)
    (holder, other, reader), (task,) = scene.world.hosts, scene.tasks
    (machine,) = (one for one in reader.running.machines.all if isinstance(one, Progress))
    now = reader.now

    def signed(author: Host, by: Host, *, number: int, stamp_ms: int) -> Report:
        created = Report(author.signer.public, number, False, ((task, stamp_ms << 16, 99),))
        signature = by.signer.sign(created.signed_bytes(reader.running.replica.mesh_id))
        return evolve(created, signature=signature)

    with pytest.raises(ProtocolViolation):
        machine.handle(0, signed(holder, other, number=now.wall_ms, stamp_ms=now.wall_ms), now)
    machine.handle(0, signed(other, other, number=now.wall_ms, stamp_ms=now.wall_ms), now)
    machine.handle(0, signed(holder, holder, number=1, stamp_ms=now.wall_ms), now)
    machine.handle(0, signed(holder, holder, number=now.wall_ms, stamp_ms=2 * now.wall_ms), now)
    assert shown(reader, task) == 40
    machine.handle(0, signed(holder, holder, number=now.wall_ms + 1, stamp_ms=now.wall_ms), now)
    assert shown(reader, task) == 99
