"""Running totals reach every member outside the log, and only from their author."""

from __future__ import annotations

import pytest
from attrs import evolve

from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import Metered, Now
from mesh.engine.wire import decode_message, encode_message
from tests.mesh.swarm.simulated import Scene


def test_the_latest_totals_reach_all_and_cannot_be_replayed_or_changed() -> None:
    scene = Scene.of(4, latency_ms=1, tasks=1)
    author, *others = scene.world.hosts
    meters, heard = [host.running.machines.meters for host in others], []
    for runs in (((scene.tasks[0], 1, 10, 5),), ((scene.tasks[0], 1, 20, 9),), ()):
        scene.world.deliver(author, Metered(runs))
        scene.run(1.1)
        assert {it.heard[author.signer.public].runs for it in meters} == {runs}
        heard.append(meters[0].heard[author.signer.public])
    assert author.running.machines.meters.deadline is None
    now = Now(wall_ms=heard[-1].number, mono_ms=0)
    assert meters[0].handle(0, heard[0], now) == []
    with pytest.raises(ProtocolViolation):
        meters[0].handle(0, evolve(heard[0], number=now.wall_ms + 1), now)
    with pytest.raises(ProtocolViolation):
        decode_message(
            encode_message(evolve(heard[0], runs=((scene.tasks[0], 1, -1, 0),))), size_max=999
        )
