"""A program whose node has not been upgraded yet."""

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY
from tests.released.release import PEER, ReleasedMachine

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_a_call_that_needs_a_newer_node_says_what_to_upgrade(tmp_path):
    old = ReleasedMachine(tmp_path / "old", PEER)
    try:
        old.ok("init")
        old.ok("up", *LOOPBACK_ONLY)
        with mesh.connect(home=old.home) as m:
            swarm = m.create("Rows", kind="swarm")
            with pytest.raises(mesh.MeshError) as refusal:
                m.ask("values_end", under=swarm.id, batch="march", size=0, tasks="")
    finally:
        old.end()
    assert f"upgrade the node, which is version {PEER}" in refusal.value.hint


def test_a_handler_makes_children_on_a_node_that_has_yet_to_restart(tmp_path):
    def total(task):
        return sum(task.map("rows", [1, 2], under="/Rows")) if task.input == "all" else task.input

    old = ReleasedMachine(tmp_path / "old", PEER)
    try:
        old.ok("init")
        old.ok("up", *LOOPBACK_ONLY)
        with mesh.connect(home=old.home) as m:
            swarm = m.create("Rows", kind="swarm")
            task = m.create("Total", under=swarm, input="all", retries=0)
            m.serve(total, under=swarm, until_empty=True, jobs=2)
            assert m.result(task, timeout_s=30) == 3
    finally:
        old.end()
