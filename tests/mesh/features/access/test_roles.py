"""Roles as templates, and grants to members: what each permits and denies."""

from __future__ import annotations

from pathlib import Path

import pytest

from capability import permissions
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.worknode.system.roles import BUILT_IN_ROLES, Role
from tests.mesh.features.members import Member, mesh_of

HOUR_MS = 3_600_000


async def may(member: Member, operation: str, /, **args: object) -> bool:
    try:
        await member.do(operation, **args)
    except Denied:
        return False
    return True


async def test_role_admits_with_its_permissions(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        seen = {}
        for role in ("observer", "validator", "worker", "coordinator"):
            member = await mesh.join(role, role=role)
            assert "task" in await member.titles()
            seen[role] = [
                await may(member, "update", node=task, add=[["comments", "hm"]]),
                await may(member, "update", node=task, add=[["labels", role]]),
                await may(member, "claim", node=task, person=True)
                and bool(await member.do("release", node=task)),
                await may(member, "invite"),
                await may(member, "role", name="worker", allow="read"),
            ]
            await mesh.agree(mesh.anna, member)
        assert seen == {
            "observer": [False] * 5,
            "validator": [True, False, False, False, False],
            "worker": [True, True, True, False, False],
            "coordinator": [True, True, True, True, False],
        }


async def test_task_grant_allows_read_and_write_for_an_hour(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task, other = await mesh.anna.new("task"), await mesh.anna.new("other")
        carl = await mesh.join("carl", role="observer")
        assert not await may(carl, "update", node=task, set=[["title", "mine"]])
        grant = await mesh.anna.do("grant", who="carl", on=task)
        assert (grant["allows"], grant["role"]) == (["read", "write"], None)
        body = mesh.anna.node.replica.entry_store.ledger.grant(bytes.fromhex(grant["grant"]))
        assert body is not None
        remaining_ms = body.exp_ms - mesh.anna.node.now().wall_ms
        assert HOUR_MS - 60_000 < remaining_ms <= HOUR_MS
        assert not body.perms & permissions.DELEGATE
        await mesh.agree(mesh.anna, carl)
        assert await may(carl, "update", node=task, set=[["title", "mine"]])
        assert not await may(carl, "update", node=other, set=[["title", "mine"]])
        assert not await may(carl, "grant", who="carl", on=task)
        await mesh.agree(mesh.anna, carl)
        assert await mesh.anna.titles() == {"mine", "other"}


async def test_roles_are_read_and_changed_for_the_whole_mesh(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        bob = await mesh.join("bob")
        await mesh.anna.do("role", name="Reviewer", allow="read, comment", about="reads plans")
        await mesh.anna.do("role", name="worker", allow="read,write")
        await mesh.agree(mesh.anna, bob)
        roles = {role["name"]: role for role in await bob.do("roles")}
        assert roles["reviewer"] == {
            "name": "reviewer",
            "help": "reads plans",
            "allows": ["read", "comment"],
            "shipped": False,
            "model": None,
        }
        assert roles["worker"]["help"] == BUILT_IN_ROLES["worker"].help
        assert (await mesh.anna.do("invite", role="reviewer"))["role"] == "reviewer"
        await mesh.anna.do("role", name="reviewer", model="opus")
        assert (await mesh.anna.do("role", name="reviewer"))["allows"] == ["read", "comment"]
        assert roles["validation"]["allows"] == [
            "read",
            "comment",
            "create",
            "claim",
            "approve",
            "own",
        ]
        with pytest.raises(UsageError, match="ghost needs permissions"):
            await mesh.anna.do("role", name="ghost", model="opus")
        with pytest.raises(UsageError, match="must include the `read` permission"):
            await mesh.anna.do("role", name="ghost", allow="write")
        with pytest.raises(UsageError, match="unknown permission"):
            await mesh.anna.do("role", name="ghost", allow="fly")
        with pytest.raises(UsageError, match="no role is named 'workr'") as refused:
            await mesh.anna.do("invite", role="workr")
        assert "worker" in refused.value.hint
        assert not await may(bob, "invite", role="steward"), "the role exceeds his own permissions"


async def test_revoked_members_and_founders_cannot_receive_grants(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        await mesh.join("carl")
        with pytest.raises(UsageError, match="needs an item or a role"):
            await mesh.anna.do("grant", who="carl")
        await mesh.anna.do("revoke", who="carl", yes=True)
        with pytest.raises(Precondition, match="no longer a member"):
            await mesh.anna.do("grant", who="carl", on=task)
        with pytest.raises(Precondition, match="created this mesh"):
            await mesh.anna.do("grant", who="anna", on=task)


@pytest.mark.parametrize("value", [None, 7, (1,), (1, ("allows", 7)), (1, ("allows", "fly")), (0,)])
def test_unreadable_definition_changes_no_role(value: object) -> None:
    assert Role.from_value("worker", value) is None  # type: ignore[arg-type]


def test_role_definition_round_trips() -> None:
    for role in BUILT_IN_ROLES.values():
        parsed = Role.from_value(role.name, role.to_value())
        assert parsed is not None and (parsed.perms, parsed.help) == (role.perms, role.help)
