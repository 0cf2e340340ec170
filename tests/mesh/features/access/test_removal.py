"""A removal is complete, or says who stays."""

from functools import partial

import pytest
import trio

from cli.output import access
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.features.monitoring.checks import CHECKS
from mesh.node.clock import wall_ms
from mesh.node.setup import read_ticket
from mesh.replica.write.genesis import member_grant
from tests.mesh.features.access.admissions import admit, agree, belongs, drop_a_runner, reusable
from tests.mesh.features.access.confirming import asking, outcome
from tests.mesh.features.access.recoverable import (
    names,
    offline,
    reconnect,
    recoverable_mesh,
    still_members,
)
from tests.mesh.features.access.runners import runner_entries, take_in
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import add_tasks, prune
from tests.waiting import until

pytestmark = pytest.mark.full


async def test_the_added_grants_of_invitees_go_too(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, contractor = mesh.anna, await mesh.join("contractor")
        vm = await mesh.join("vm", contractor, role="worker")
        await mesh.agree(anna, vm)
        await anna.do("grant", who="vm", role="coordinator")
        await mesh.agree(anna, vm)
        # This ticket does not derive from the contractor's grant.
        nested = await mesh.join("nested", vm)
        runner = await admit(mesh, await reusable(contractor), contractor)
        await mesh.agree(anna, nested, runner)
        for name in ("nested", "runner"):
            await anna.do("grant", who=name, role="validation")
        preview = await anna.do("revoke", who="contractor", dry_run=True)
        result = await anna.do("revoke", who="contractor", yes=True)
        assert (
            names(preview["out"])
            == names(result["out"])
            == ["contractor", "nested", "runner", "vm"]
        )
        assert not any(belongs(it, at=anna) for it in (contractor, vm, nested, runner))
        assert (result["staying"], await still_members(anna)) == ([], [])
        assert access.revoke(result).startswith("✓")


async def test_an_invitee_whose_grant_the_caller_may_not_revoke_is_named(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, manager = mesh.anna, await mesh.join("manager")
        contractor = await mesh.join("contractor", manager)
        vm = await mesh.join("vm", contractor)
        await mesh.agree(anna, vm)
        await anna.do("grant", who="vm", role="validation")
        await mesh.agree(anna, manager)
        result = await manager.do("revoke", who="contractor", yes=True)
        command = f"mesh revoke {vm.node.node_key.hex()[:8]}"
        assert (names(result["out"]), names(result["staying"])) == (["contractor"], ["vm"])
        assert "still a member: vm" in access.revoke(result)
        assert command in access.revoke(result)
        await until(lambda: not belongs(contractor, at=anna))
        (alert,) = await still_members(anna)
        assert alert.endswith(command)
        await anna.do("revoke", who=command.rsplit(maxsplit=1)[-1], yes=True)
        assert (belongs(vm, at=anna), await still_members(anna)) == (False, [])


async def test_a_member_that_has_also_joined_another_way_keeps_its_grants(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben, contractor = mesh.anna, await mesh.join("ben"), await mesh.join("contractor")
        await anna.do("grant", who="ben", role="validation")
        ticket = (await contractor.do("invite"))["ticket"]
        await take_in(contractor, [admission(ticket, ben.node.node_key)])
        await mesh.agree(anna, contractor)
        result = await anna.do("revoke", who="contractor", yes=True)
        assert (names(result["out"]), names(result["staying"])) == (["contractor"], ["ben"])
        assert (len(result["revocations"]), await still_members(anna)) == (1, [])


def admission(text, key):
    ticket, facts = read_ticket(text)
    return member_grant(ticket, facts, key, "ben", wall_ms()).encode()


async def test_revoking_on_one_item_leaves_the_rest_and_raises_no_alert(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        old, new = [await anna.new(title, kind="project") for title in ("Old", "New")]
        ben = await mesh.join("ben", under=old)
        await anna.do("grant", who="ben", on=new, role="worker")
        result = await anna.do("revoke", who="ben", on=old, yes=True)
        assert (result["staying"], await still_members(anna)) == ([], [])
        assert belongs(ben, at=anna)


async def test_a_return_by_an_offline_grant_raises_an_alert(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, contractor = mesh.anna, await mesh.join("contractor")
        await mesh.agree(anna, await mesh.join("ben"))
        await mesh.close("ben")
        async with offline(mesh, "ben") as ben:
            await ben.do("grant", who="contractor", role="worker")
        assert (await anna.do("revoke", who="contractor", yes=True))["staying"] == []
        await reconnect(mesh, "ben", anna)
        assert belongs(contractor, at=anna)
        (alert,) = await still_members(anna)
        assert alert.startswith("contractor")
        (check,) = (check for check in CHECKS if check.name == "members")
        assert len(await check.probe(anna.node, "")) == 1
        assert all(it["ok"] for it in await anna.do("health") if it["check"] == "tasks")
        assert alert in anna.context.warnings
        await anna.do("revoke", who="contractor", yes=True)
        assert await still_members(anna) == []


async def test_the_code_revokes_the_founders_grants_and_tickets(tmp_path):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        anna, ben = mesh.anna, await mesh.join("ben")
        carl, dora = await mesh.join("carl"), await mesh.join("dora")
        await anna.do("grant", who="carl", role="validation")
        unused = (await anna.do("invite", no_address=True))["ticket"]
        fleet = await reusable(anna)
        runner = await admit(mesh, fleet, anna)
        with pytest.raises(Precondition, match="has not been replaced"):
            await anna.do("revoke", who="carl", recovery_code=code, yes=True)
        await mesh.agree(anna, ben, carl, dora)
        for name in ("anna", "dora"):
            await mesh.close(name)
        dora = await reconnect(mesh, "dora", ben)
        recovered = await ben.do("recover", code=code, yes=True)
        (ticket,) = recovered["founder_tickets"]
        assert names(recovered["founder_grants"]) == ["carl"]
        assert ticket["id"][:8] in access.recover(recovered)

        assert names((await ben.do("revoke", who="carl", dry_run=True))["staying"]) == ["carl"]
        with pytest.raises(Denied, match="carl is still a member") as refusal:
            await ben.do("revoke", who="carl", yes=True)
        assert "--recovery-code -" in refusal.value.hint
        # The first call has ended every grant that it could.
        with pytest.raises(Denied, match="may not revoke") as refusal:
            await ben.do("revoke", who="carl", yes=True)
        assert "--recovery-code" in refusal.value.hint
        await mesh.agree(ben, dora)
        with pytest.raises(Denied, match="only on the node"):
            await dora.do("revoke", who="carl", recovery_code=code, yes=True)
        with pytest.raises(UsageError):
            await ben.do("revoke", who="carl", recovery_code=code[:-2], yes=True)
        with pytest.raises(Precondition, match="itself"):
            await ben.do("revoke", who="ben", recovery_code=code, yes=True)

        # Two calls at once must not fork the recovery key's log.
        async with trio.open_nursery() as nursery:
            for who in ("carl", ticket["id"][:8]):
                nursery.start_soon(partial(ben.do, "revoke", who=who, recovery_code=code, yes=True))
        await ben.do("revoke", who=fleet, machines=True, recovery_code=code, yes=True)
        await mesh.agree(ben, dora)
        assert not ben.node.replica.forked()
        assert not belongs(carl, at=dora) and not belongs(runner, at=dora)
        assert await still_members(dora) == []
        (late,) = runner_entries(unused, "late", [])
        await take_in(dora, [late])
        assert len(dora.node.replica.entry_store.ledger.members()) == 2


async def test_the_code_needs_a_peer_unless_no_other_member_is_left(tmp_path):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        ben, carl, dora = [await mesh.join(name) for name in ("ben", "carl", "dora")]
        await mesh.anna.do("grant", who="carl", role="validation")
        await mesh.agree(mesh.anna, ben)
        for name in ("anna", "carl", "dora"):
            await mesh.close(name)
        await until(lambda: not ben.node.hellos())
        await ben.do("recover", code=code, alone=True, yes=True)
        with pytest.raises(Precondition, match="no other member is connected"):
            await ben.do("revoke", who="carl", recovery_code=code, yes=True)
        await ben.do("forget", peer="dora", everywhere=True)
        await ben.do("revoke", who="carl", recovery_code=code, yes=True)
        assert not belongs(carl, at=ben) and belongs(dora, at=ben)
        assert "the code is used up" in ben.context.warnings[-1]


async def test_a_second_recovery_says_that_the_first_leader_stays(tmp_path):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        ben, carl = await mesh.join("ben"), await mesh.join("carl")
        await mesh.agree(ben, carl)
        for name in ("anna", "carl"):
            await mesh.close(name)
        await ben.do("recover", code=code, alone=True, yes=True)
        carl = await reconnect(mesh, "carl", ben)
        result = await carl.do("recover", code=code, yes=True)
        assert names(result["staying"]) == ["ben"] and belongs(ben, at=carl)
        assert "with all future writes: nobody" in access.recover_preview(result)


async def test_health_warns_of_a_revoked_voter(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        swarm = await anna.new("Deploys", kind="swarm")
        await anna.do("voters_add", who="anna", others=["ben"], under=swarm)
        await anna.do("revoke", who="ben", yes=True)
        await anna.do("health")
        (warning,) = [it for it in anna.context.warnings if "quorum" in it]
        *_, who, _, under = warning.split()
        assert ben.node.node_key.hex().startswith(who)
        await anna.do("voters_remove", who=who, under=under)
        assert await anna.do("warnings") == []


async def test_why_names_the_author_of_a_link_who_may_not_write_its_target(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop, guests = [await anna.new(title, kind="project") for title in ("Shop", "Guests")]
        release, other = await anna.new("Release", under=shop), await anna.new("Other")
        await anna.new("Ours", set={"blocks": other})
        guest = await mesh.join("guest", role="worker", under=guests, reads_all=True)
        await guest.new("Mine", under=guests, set={"blocks": shop})
        await mesh.agree(anna, guest)
        assert (await anna.do("why", node=other))[0]["wait"]["hint"] == ""
        wait = (await anna.do("why", node=release))[0]["wait"]
        assert "guest (" in wait["message"] and "may not write" in wait["message"]
        *_, node, on = wait["hint"].split()
        await anna.do("dep_remove", node=node, on=on)
        assert (await anna.do("show", node=release))["stage"] == "ready"


async def test_a_pruned_mesh_keeps_approvals_alerts_and_the_power_of_the_code(tmp_path):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        anna, ben, carl = mesh.anna, await mesh.join("ben"), await mesh.join("carl")
        await drop_a_runner(mesh)
        await anna.do("grant", who="carl", role="validation")
        task = await asking(anna, approver=True)
        await anna.do("answer", node=task, text="yes")
        await agree(anna, ben, carl)
        await mesh.close("anna")
        await ben.do("recover", code=code, alone=True, yes=True)
        with pytest.raises(Denied, match="still a member"):
            await ben.do("revoke", who="carl", yes=True)
        await prune(ben.node, await add_tasks(ben.node, 1, done=True))
        assert [alert.split()[0] for alert in await still_members(ben)] == ["carl"]
        assert await outcome(ben, task, approver=True) == "yes"
        await ben.do("revoke", who="carl", recovery_code=code, yes=True)
        assert (belongs(carl, at=ben), await still_members(ben)) == (False, [])
