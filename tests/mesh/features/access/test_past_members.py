"""Members that have come and gone block nothing, and their work stays or its loss is reported."""

import pytest

from mesh.engine import peer_exchange
from mesh.features.runs.claim_reaper import archive_ended_agents
from mesh.node.clock import wall_ms
from mesh.replica.authority import cutting
from mesh.worknode.syntax.text import iso
from tests.mesh.features.access.runners import admit_runners, bodies, runner_entries, runs, take_in
from tests.mesh.features.files.helpers import advance
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def _small_cuts(monkeypatch):
    monkeypatch.setattr(cutting, "PIN_ROWS_MAX", 6)
    monkeypatch.setattr(cutting, "ADOPTS_MAX", 4)


@pytest.mark.parametrize("is_founder", [True, False])
async def test_revoking_more_keys_than_a_cut_names_changes_no_state(tmp_path, is_founder):
    async with mesh_of(tmp_path) as mesh:
        anna, written = mesh.anna, await bodies(mesh.anna)
        revoker = anna if is_founder else await mesh.join("ben")
        scaler = await mesh.join("scaler", by=revoker)
        await admit_runners(scaler, 12, written)
        await mesh.agree(anna, revoker, scaler)
        before = anna.node.replica.state_hash()
        assert len((await revoker.do("revoke", who="scaler", yes=True))["out"]) == 13
        await mesh.agree(anna, revoker)
        late = await mesh.join("late")
        await mesh.close("anna")
        for member in (late, await mesh.open("anna")):
            assert (runs(member), member.node.replica.state_hash()) == (12, before)
            assert len(member.node.replica.entry_store.ledger.members()) == 3 - is_founder
        assert (await late.do("status"))["revocations"][0]["name"] == "scaler"


async def test_a_member_that_was_away_learns_of_such_a_revocation(tmp_path, monkeypatch):
    monkeypatch.setattr(peer_exchange, "REVOCATION_ENTRIES_MAX", 2)
    async with mesh_of(tmp_path) as mesh:
        written, scaler = await bodies(mesh.anna), await mesh.join("scaler")
        await admit_runners(scaler, 12, written)
        await mesh.agree(mesh.anna, scaler)
        await mesh.close("scaler")
        await mesh.anna.do("revoke", who="scaler", yes=True)
        grants = (await mesh.open("scaler")).node.replica.writer.session_grants
        await until(grants.revocation_reason)
        assert "the founder" in grants.revocation_reason()


async def test_such_a_revocation_keeps_nothing_after_its_cutoff(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        written, scaler = await bodies(mesh.anna), await mesh.join("scaler")
        await admit_runners(scaler, 8, written)
        since_ms = wall_ms() // 1000 * 1000 + 1000
        await until(lambda: wall_ms() > since_ms)
        await admit_runners(scaler, 5, written)
        await mesh.agree(mesh.anna, scaler)
        await mesh.anna.do("revoke", who="scaler", since=iso(since_ms), yes=True)
        assert runs(mesh.anna) == 8


async def test_a_restore_or_a_new_key_waits_for_no_past_member(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben, leaver = await mesh.join("ben"), await mesh.join("leaver")
        await admit_runners(mesh.anna, 2, ())
        await leaver.do("leave", yes=True)
        await mesh.agree(mesh.anna, leaver)
        for name in ("ben", "leaver", "anna"):
            await mesh.close(name)
        replica = (await mesh.open("anna")).node.replica
        assert replica.recovery.absent() == replica.reissue.absent() == [ben.node.node_key]


async def test_work_that_a_ticket_used_twice_has_voided_is_reported(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        written, ticket = await bodies(mesh.anna), (await mesh.anna.do("invite"))["ticket"]
        for site in ("east", "west"):
            await mesh.join(site)
            await mesh.close(site)
        await mesh.close("anna")
        for site in ("east", "west"):
            await take_in(await mesh.open(site), runner_entries(ticket, f"{site}-ci", written))
            await mesh.close(site)
        east, west = await mesh.open("east"), await mesh.open("west")
        await east.node.find_all(west.node.listen_addresses, "user")
        await until(lambda: runs(east) == 0)
        (cause,) = (await east.do("report"))["causes"]
        assert (cause["code"], cause["needs_person"]) == ("ticket_reused", True)
        assert "2 entries of east-ci" in cause["message"]
        assert [fork["is_ticket"] for fork in (await east.do("status"))["forks"]] == [True]
        advance(monkeypatch, east.node, 8)
        # Only this node's clock has moved, which it may notice.
        assert {cause["code"] for cause in (await east.do("report"))["causes"]} <= {"clock"}


async def test_the_agents_of_a_runner_that_has_left_are_archived(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        runners = [await mesh.join(name, ephemeral=True) for name in ("past", "present")]
        for runner in runners:
            await runner.do("claim", "coder", node=await runner.new("job"))
        await runners[0].do("leave", yes=True)
        await mesh.agree(mesh.anna, *runners)
        await archive_ended_agents(mesh.anna.node)
        listed = await mesh.anna.do("list", kind="agent")
        assert [agent["title"] for agent in listed] == ["coder at present"]
        assert (await mesh.anna.do("status"))["members"] == 2


async def test_a_member_can_leave_its_writes_with_an_ephemeral_one(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        runner = await mesh.join("runner", by=ben, ephemeral=True)
        await mesh.close("anna")
        await ben.new("Last words")
        assert (await ben.do("leave", yes=True, timeout=5))["done"]
        assert "Last words" in await runner.titles()
