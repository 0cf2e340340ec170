"""What people are told about revocations, recoveries and answers."""

import pytest

from cli.output import access, automation, diagnostics
from cli.output import status as screen
from mesh.core.errors import Denied
from mesh.core.inputs import USER
from mesh.core.status_texts import NOT_A_MEMBER_CODE
from mesh.engine.status import REVOCATIONS_LISTED_MAX
from mesh.gossip.messages import GoodbyeCode
from mesh.node.clock import wall_ms
from mesh.node.setup import prepare_join, read_ticket
from tests.mesh.features.access.admissions import admit, exchange, reusable
from tests.mesh.features.access.confirming import asking
from tests.mesh.features.access.recoverable import names, recoverable_mesh
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


async def status_text(member):
    return " ".join(screen.status(await member.do("status")).split())


def short_id(ticket):
    return read_ticket(ticket)[0].grant.hex()[:8]


async def test_who_joins_through_a_revoked_node_is_told_to_get_a_new_ticket(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, contractor = mesh.anna, await mesh.join("contractor")
        ticket = (await anna.do("invite", no_address=True))["ticket"]
        await mesh.agree(anna, contractor)
        await anna.do("revoke", who="contractor", yes=True)
        await until(lambda: contractor.node.status()["revoked"])
        assert "revoked read and write access" in await status_text(contractor)
        await anna.do("revoke", who=ticket, yes=True)
        await anna.new("New")

        prepare_join(tmp_path / "late", ticket, "late", wall_ms())
        late = await mesh.open("late")
        await late.node.find(contractor.node.listen_addresses[0], USER)
        await until(lambda: late.node.status()["member"])
        await late.node.find(anna.node.listen_addresses[0], USER)
        await until(lambda: any(it["refused"] for it in late.node.status()["peers"]))

        assert "New" not in await late.titles()
        goodbye = late.node.status()["goodbyes"][-1]
        assert f"revoked the ticket {short_id(ticket)}" in goodbye["text"]
        text = await status_text(late)
        assert "needs a new ticket" in text and "on that machine" not in text
        findings = diagnostics.check_network(await late.do("status"))
        assert any("needs a new ticket" in it.remedy for it in findings if not it.ok)
        assert NOT_A_MEMBER_CODE == GoodbyeCode.NOT_A_MEMBER


async def test_a_removal_names_the_machines_of_the_fleet_that_go(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, contractor = mesh.anna, await mesh.join("contractor")
        ticket = await reusable(anna)
        await mesh.agree(anna, contractor)
        vm = await mesh.join("vm", contractor, role="worker")
        runner = await admit(mesh, ticket, contractor)
        await mesh.agree(anna, vm, runner)
        assert (await anna.do("revoke", who="runner", dry_run=True))["fleet_machines"] == []
        result = await anna.do("revoke", who="contractor", yes=True)
        assert names(result["out"]) == ["contractor", "runner", "vm"]
        assert names(result["fleet_machines"]) == ["runner"]
        assert "joined with a reusable ticket: runner (" in access.revoke_preview(result)
        again = await admit(mesh, ticket, anna, "again")
        assert again.node.status()["member"]


async def test_the_status_names_tickets_by_id_and_counts_what_it_omits(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        for revoked in range(1, REVOCATIONS_LISTED_MAX + 3):
            ticket = (await anna.do("invite"))["ticket"]
            preview = access.revoke_preview(await anna.do("revoke", who=ticket, yes=True))
            assert short_id(ticket) in preview and "future writes" not in preview
            text = await status_text(anna)
            assert f"revoked the ticket {short_id(ticket)}, revoked by anna" in text
            assert (f"and {revoked - 2} more" in text) == (revoked > 2)
            assert "mesh adopt" not in text


async def test_after_a_recovery_no_message_sends_anyone_to_the_founder(tmp_path):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        anna, server = mesh.anna, await mesh.join("server")
        manager, runner = await mesh.join("manager"), await mesh.join("runner", role="worker")
        await anna.do("grant", who="manager", role="coordinator")
        ticket = await reusable(anna)
        task = await asking(anna, approver=True)
        for member in (manager, runner):
            await member.node.find(server.node.listen_addresses[0], USER)
        await mesh.agree(anna, server, manager, runner)
        await mesh.close("anna")
        recovered = await server.do("recover", code=code, yes=True)
        assert "reusable tickets admit no more machines" in access.recover(recovered)
        await mesh.agree(server, manager, runner)

        with pytest.raises(Denied, match="`mesh recover` has replaced"):
            await exchange(mesh, ticket, server, "late")
        with pytest.raises(Denied) as refusal:
            await runner.do("answer", node=task, text="yes")
        assert "or on server (" in refusal.value.hint
        preview = await server.do("revoke", who="manager", dry_run=True)
        assert "--recovery-code -" in access.revoke_preview(preview)

        await server.do("revoke", who="manager", recovery_code=code, yes=True)
        await until(lambda: manager.node.status()["revoked"])
        assert "recovery code revoked read and write access" in await status_text(manager)
        assert (await server.do("status"))["revocations"][0]["by_name"] == "the recovery code"


async def test_the_yes_of_a_validator_does_not_look_like_a_failure(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, manager = mesh.anna, await mesh.join("manager", role="validator")
        task = await asking(anna, approver=True)
        await mesh.agree(anna, manager)
        text = automation.answer(await manager.do("answer", node=task, text="yes"))
        assert "blocked" not in text and "the task goes on once" in text


async def test_the_report_asks_for_no_text_while_only_confirmations_wait(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna

        async def hint():
            causes = (await anna.do("report"))["causes"]
            (cause,) = [it for it in causes if it["code"] == "question"]
            return cause["hint"]

        await asking(anna)
        (question,) = await anna.do("questions")
        assert (await hint()).endswith(f"--question {question['id']} yes (or no)")
        await asking(anna)
        assert await hint() == "mesh questions, which has the command for each"
        await anna.do("ask", node=await anna.new("Order"), text="Which one?")
        await asking(anna)
        assert await hint() == "mesh answer TASK TEXT"
