"""Cleaning up after a reusable ticket has leaked."""

import pytest

from cli.output import access
from mesh.core.errors import Denied, UsageError
from mesh.core.inputs import USER
from mesh.features.access import removal, revocation, ticket_machines
from mesh.node.clock import wall_ms
from mesh.node.setup import prepare_join
from mesh.observe.masking import HIDDEN
from mesh.observe.prose import masked_arguments
from mesh.replica.authority.reusable import exchanged_for, reusable_tickets
from tests.mesh.features.access.admissions import admit, belongs, exchange, reusable
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


def names(members):
    return sorted(member["name"] for member in members)


async def codes(member):
    return [cause["code"] for cause in await member.do("causes") if cause["is_alert"]]


async def test_machines_are_named_then_revoked_and_then_lose_their_writes(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ticket = mesh.anna, await reusable(mesh.anna)
        runner = await admit(mesh, ticket, anna)
        other = await admit(mesh, await reusable(anna), anna, "other")
        await runner.new("work")
        await anna.do("grant", who="runner", on=await anna.new("extra"), role="worker")
        await mesh.agree(anna, runner)
        result = await anna.do("revoke", who=ticket, since="1h", yes=True)
        assert (names(result["staying"]), result["out"]) == (["runner"], [])
        assert "runner" in access.revoke_preview(result) and "runner" in access.revoke(result)
        assert await codes(anna) == []

        preview = await anna.do("revoke", who=result["ticket_id"][:8], machines=True)
        assert (names(preview["out"]), preview["staying"]) == (["runner"], [])
        assert belongs(runner, at=anna)
        await anna.do("revoke", who=ticket, machines=True, yes=True)
        assert not belongs(runner, at=anna) and belongs(other, at=anna)
        assert "work" in await anna.titles()
        assert (await anna.do("revoke", who=ticket, machines=True, yes=True))["revocations"] == []
        await anna.do("revoke", who=ticket, machines=True, since="1h", yes=True)
        assert "work" not in await anna.titles()


async def test_unused_tickets_and_machines_that_join_meanwhile_are_revoked(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, ticket, impact_of = mesh.anna, await reusable(mesh.anna), revocation.impact_of
        await exchange(mesh, ticket, anna, "unused")

        async def admit_meanwhile(*args):
            await admit(mesh, ticket, anna)
            return await impact_of(*args)

        monkeypatch.setattr(revocation, "impact_of", admit_meanwhile)
        result = await anna.do("revoke", who=ticket, machines=True, yes=True)
        assert names(result["out"]) == ["runner"]
        ledger = anna.node.replica.entry_store.ledger
        assert list(exchanged_for(ledger, reusable_tickets(ledger))) == []


async def test_a_machine_spares_itself_whatever_its_rights(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        runner = await admit(mesh, await reusable(mesh.anna), mesh.anna)
        monkeypatch.setattr(removal, "may_revoke", lambda *_: True)
        (ticket,) = reusable_tickets(runner.node.replica.entry_store.ledger)
        assert len(ticket_machines.machine_grants(mesh.anna.node, ticket, None)) == 1
        assert ticket_machines.machine_grants(runner.node, ticket, None) == []


async def test_an_admitter_revokes_the_machines_that_the_inviter_may_not(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben, carl = await mesh.join("ben"), await mesh.join("carl")
        ticket = await reusable(ben)
        await mesh.agree(ben, carl)
        await mesh.agree(ben, await admit(mesh, ticket, carl))
        options = {"who": ticket, "machines": True, "yes": True}
        with pytest.raises(Denied):
            await carl.do("revoke", **options)
        assert names((await ben.do("revoke", **options))["staying"]) == ["runner"]
        await mesh.agree(ben, carl)
        assert names((await carl.do("revoke", **options))["out"]) == ["runner"]


async def test_a_machine_that_an_absent_admitter_lets_in_is_reported_until_revoked(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben, ticket = await mesh.join("ben"), await reusable(mesh.anna)
        await mesh.agree(mesh.anna, ben)
        await mesh.close("ben")
        await mesh.anna.do("revoke", who=ticket, machines=True, yes=True)
        await mesh.close("anna")
        ben = await mesh.open("ben")
        await admit(mesh, ticket, ben)
        assert await codes(ben) == []
        anna = await mesh.open("anna")
        await anna.node.find(ben.node.listen_addresses[0], USER)
        await mesh.agree(anna, ben)
        assert await codes(anna) == await codes(ben) == ["joined_after_revocation"]
        await anna.do("revoke", who=ticket, machines=True, yes=True)
        assert await codes(anna) == []


async def test_a_late_machine_can_be_kept(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ticket = mesh.anna, await reusable(mesh.anna)
        ordinary = await exchange(mesh, ticket, anna)
        await anna.do("revoke", who=ticket, yes=True)
        revoked_ms = wall_ms()
        await until(lambda: wall_ms() > revoked_ms)
        prepare_join(tmp_path / "runner", ordinary, "runner", wall_ms())
        runner = await mesh.open("runner")
        await mesh.agree(anna, runner)
        assert await codes(anna) == ["joined_after_revocation"]
        await anna.do("revoke", who=ticket, yes=True)
        assert await codes(anna) == [] and belongs(runner, at=anna)


async def test_the_option_is_refused_for_a_member(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        with pytest.raises(UsageError):
            await mesh.anna.do("revoke", who="ben", machines=True, yes=True)
        assert belongs(ben, at=mesh.anna)


async def test_a_ticket_is_masked_in_prose_and_kept_in_data(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        for ticket in (await reusable(mesh.anna), (await mesh.anna.do("invite"))["ticket"]):
            data = {"who": ticket, "set": [["invitation", ticket]]}
            masked = masked_arguments({"result": f"./ticket:{ticket}", **data})
            assert masked == {"result": f"./ticket:{HIDDEN}", **data}
