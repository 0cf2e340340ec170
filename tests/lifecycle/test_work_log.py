"""What the next agent reads after a race."""

import pytest

from mesh.features.tree.work_log import work_log
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_bytes
from tests.lifecycle.world import STARTS, World


@pytest.mark.parametrize("findings", [("Be brief", "Be brief"), ("Be brief", "Add tests")])
async def test_each_finding_of_two_sides_is_listed_once_as_a_rejection(findings):
    world = World(STARTS["delivered"])
    await world.set_up()
    for machine, finding in zip(world.machines.values(), findings, strict=True):
        await machine.call("review", node=world.task, reject=finding)
    await world.meet()
    _, *log = await work_log(Context(machine, True), id_bytes(world.task))
    listed = sorted((entry["kind"], entry["runs"], entry["text"]) for entry in log)
    assert listed == [("rejection", [1], f"- {text}") for text in sorted(set(findings))]
