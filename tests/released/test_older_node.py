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
                m.ask("show", node=swarm.id, argument_of_a_later_release=True)
    finally:
        old.end()
    assert f"upgrade the node, which is version {PEER}" in refusal.value.hint
