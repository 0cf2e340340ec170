"""Where a gate or plan applies, the lander's role needs APPROVE or an appointment."""

from __future__ import annotations

from pathlib import Path

import pytest

from capability.ops import NS_PLAIN, NS_PLAN
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister
from mesh.features.landing.role import Role
from mesh.worknode.syntax.text import from_json
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.integration

TARGET = {"repository": "a" * 40, "branch": "main"}
GOOD, BAD, NEXT = "b" * 40, "c" * 40, "d" * 40
RULES = [("gate_add", {"name": "read", "human": True}), ("plan_add", {"files": 3})]


async def take(member: Member, commit: str = GOOD) -> None:
    await member.do("lander_assume", **TARGET, take_over=True, commit=commit)


async def seen(member: Member) -> tuple[str, str]:
    role = await member.do("lander_show", **TARGET)
    return role["holder"].split()[0], role["segments"][-1]["commit"]


async def take_unchecked(member: Member, name: str, commit: str, *, epoch: int = 9) -> None:
    """Write the role's registers as a released node does."""
    role, key = Role(member.context, **TARGET), member.node.node_key.hex()
    holder = {"epoch": epoch, "node": key, "name": name, "handover": commit}
    await member.node.submit(
        [
            SetRegister(role.folder, NS_PLAIN, role.name, from_json(holder)),
            role.chain_write(f"{epoch}.{key[:16]}", [{"commit": commit, "file": None}]),
        ]
    )


@pytest.mark.parametrize(("operation", "rules"), RULES)
async def test_a_worker_needs_an_appointment_for_each_term(
    tmp_path: Path, operation: str, rules: dict
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben", role="worker")
        await anna.do(operation, on=await anna.new("Shop", kind="project"), **rules)
        await mesh.agree(anna, ben)
        with pytest.raises(Denied):
            await take(ben)
        with pytest.raises(Denied):
            await ben.do("lander_appoint", **TARGET, who="ben")
        await anna.do("lander_appoint", **TARGET, who="ben")
        await mesh.agree(anna, ben)
        await take(ben)
        await mesh.agree(anna, ben)
        assert await seen(anna) == ("ben", GOOD)
        await take(anna, NEXT)
        await mesh.agree(anna, ben)
        await take_unchecked(ben, "ben", BAD, epoch=1)
        assert await seen(ben) == ("anna", NEXT)


async def test_readers_skip_writes_that_had_no_right(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben", role="worker")
        carl = await mesh.join("carl", role="coordinator")
        await anna.do("gate_add", name="read", human=True)
        await take(carl)
        await mesh.agree(anna, ben, carl)
        role = Role(ben.context, **TARGET)
        await ben.node.submit([role.chain_write(role.term, [{"commit": BAD, "file": None}])])
        await take_unchecked(ben, "ben", BAD)
        await mesh.agree(anna, ben, carl)
        await anna.do("gate_add", name="read", human=True, run="true")
        assert [await seen(member) for member in (anna, ben, carl)] == [("carl", GOOD)] * 3
        await carl.do("lander_advance", **TARGET, onto=GOOD, commit=NEXT)
        await anna.do("gate_remove", name="read")
        await mesh.agree(anna, ben, carl)
        assert await seen(ben) == ("carl", NEXT)


async def test_a_holder_keeps_the_role_and_other_repositories_are_free(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben", role="worker")
        other = await anna.new("Other", kind="project")
        await anna.do("link", node=other, repository="e" * 40)
        await anna.do("gate_add", name="read", human=True, on=other)
        await mesh.agree(anna, ben)
        await take(ben)
        await mesh.agree(anna, ben)
        root, gate = anna.node.replica.store.root, {"human": True, "enforced": True}
        await anna.node.submit([SetRegister(root, NS_PLAN, "_gate:released", from_json(gate))])
        await mesh.agree(anna, ben)
        await take_unchecked(ben, "ben", GOOD)
        await mesh.agree(anna, ben)
        await anna.do("gate_add", name="new", human=True)
        await mesh.agree(anna, ben)
        await take(ben)
        await ben.do("lander_advance", **TARGET, onto=GOOD, commit=NEXT)
        await mesh.agree(anna, ben)
        assert await seen(anna) == ("ben", NEXT)
