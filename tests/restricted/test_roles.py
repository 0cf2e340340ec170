"""Roles can be compared before there is a mesh."""

from mesh.worknode.system.roles import BUILT_IN_ROLES
from tests.cli.machine import Machine


def test_the_built_in_roles_are_listed_without_a_home(tmp_path):
    machine = Machine(tmp_path / "nobody")

    assert [it["name"] for it in machine.ok("roles")] == list(BUILT_IN_ROLES)
