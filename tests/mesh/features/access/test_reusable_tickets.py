"""One ticket for many machines, which any member that may invite exchanges for ordinary ones."""

import os
from random import Random

import pytest
import trio
from attrs import evolve

from capability import permissions as p
from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    JOIN,
    Grant,
    Scope,
)
from capability.entry import KIND_GRANT, LANE_AUTHORITY, make_entry
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.ticket import Ticket, decode_ticket, reusable_audience
from mesh.core.errors import Denied, Precondition, Unavailable, UsageError
from mesh.core.inputs import TakeIn
from mesh.features.access import reusable_tickets
from mesh.node import ticket_exchange
from mesh.node.clock import wall_ms
from mesh.node.setup import read_ticket
from mesh.node.ticket_exchange import ticket_for
from tests.mesh.features.access.admissions import admit, belongs, exchange, reusable
from tests.mesh.features.files.helpers import advance
from tests.mesh.features.members import WAIT_S_MAX, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(reusable_tickets, "REACH_S", WAIT_S_MAX)


def rights(member):
    return member.node.replica.writer.session_grants.candidates(b"", member.node.now())[0]


async def test_machines_join_at_once_while_the_inviter_is_off(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben, tickets = await mesh.join("ben"), []
        made = await mesh.anna.do("invite", reusable=True, role="worker")
        assert [member["name"] for member in made["admitters"]] == ["ben"]
        await mesh.close("anna")

        async def ask():
            tickets.append(decode_ticket(await ticket_for(tmp_path / "new", made["ticket"])))

        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(ask)
        assert len({ticket.seed for ticket in tickets}) == 5
        assert {ticket.inviter for ticket in tickets} == {ben.node.node_key}
        (listed,) = (await ben.do("status"))["tickets"]
        assert (listed["id"], listed["role"], listed["admitted"]) == (made["id"], "worker", 5)


async def test_a_runner_gets_its_subtree_and_no_power_over_members(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("CI", kind="project")
        ticket = await reusable(mesh.anna, role="steward", under=project, ephemeral=False)
        runner = await admit(mesh, ticket, mesh.anna)
        await runner.new("inside", under=project)
        with pytest.raises(Denied):
            await runner.new("outside")
        assert rights(runner).perms & (p.DELEGATE | p.REVOKE | p.EXECUTE) == p.EXECUTE
        assert rights(runner).exp_ms == NEVER_MS


async def test_a_member_without_execute_invites_and_admits_workers(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        invited = await mesh.join("invited", by=ben, role="worker")
        for worker in (invited, await admit(mesh, await reusable(mesh.anna), ben)):
            assert rights(worker).perms & (p.CLAIM | p.EXECUTE | p.DELEGATE) == p.CLAIM
        with pytest.raises(Denied):
            await ben.do("invite", role="coordinator")


async def test_an_ephemeral_grant_expires_and_its_work_stays(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        runner = await admit(mesh, await reusable(mesh.anna), mesh.anna)
        await runner.new("work")
        await mesh.agree(runner, mesh.anna)
        assert (await runner.do("status"))["expiring"] == []
        advance(monkeypatch, mesh.anna.node, 2)
        assert not belongs(runner, at=mesh.anna)
        assert "work" in await mesh.anna.titles()


async def test_a_home_that_has_joined_needs_no_second_exchange(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ticket = await reusable(mesh.anna)
        key = (await admit(mesh, ticket, mesh.anna)).node.node_key
        await mesh.close("runner")
        assert (await admit(mesh, ticket, mesh.anna)).node.node_key == key
        assert (await mesh.anna.do("status"))["tickets"][0]["admitted"] == 1


async def test_an_expired_ticket_is_refused_by_either_clock(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        ticket = evolve(decode_ticket(await reusable(mesh.anna)), exp_ms=NEVER_MS).encode()
        advance(monkeypatch, mesh.anna.node, 1)
        with pytest.raises(Denied):
            await exchange(mesh, ticket, mesh.anna)
        monkeypatch.setattr(ticket_exchange, "wall_ms", lambda: mesh.anna.node.now().wall_ms)
        with pytest.raises(Precondition):
            await exchange(mesh, ticket, mesh.anna)


@pytest.mark.parametrize("by_id", [False, True])
async def test_revoking_the_ticket_stops_only_new_joins(tmp_path, by_id):
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        runner = await admit(mesh, ticket := await reusable(mesh.anna), ben)
        who = decode_ticket(ticket).grant.hex()[:8] if by_id else ticket
        assert (await mesh.anna.do("revoke", who=who, yes=True))["unreached"] == []
        with pytest.raises(Denied):
            await exchange(mesh, ticket, ben, "late")
        await reusable_tickets.revoke_orphans(ben.node)
        assert belongs(runner, at=ben)
        assert (await ben.do("status"))["tickets"] == []


async def test_altered_tickets_are_refused(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ticket, random = decode_ticket(await reusable(mesh.anna)), Random(1)
        wider = decode_ticket(await reusable(mesh.anna, role="root"))
        altered = [evolve(ticket, is_reusable=False), evolve(wider, seed=ticket.seed)]
        for at in range(len(ticket.chain[-1])):
            record = bytearray(ticket.chain[-1])
            record[at] ^= random.randrange(1, 256)
            altered.append(evolve(ticket, chain=(*ticket.chain[:-1], bytes(record))))
        for one in altered:
            with pytest.raises(UsageError):
                await exchange(mesh, one.encode(), mesh.anna)


async def test_a_member_checks_the_key_that_a_bearer_has_not(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        seed = decode_ticket(await reusable(mesh.anna)).seed
        wider, facts = read_ticket(await reusable(mesh.anna, role="root"))
        altered = evolve(wider, seed=seed)
        monkeypatch.setattr(ticket_exchange, "read_ticket", lambda _: (altered, facts))
        with pytest.raises(Unavailable):
            await exchange(mesh, "", mesh.anna, timeout_s=0.5)
        assert [one["admitted"] for one in (await mesh.anna.do("status"))["tickets"]] == [0, 0]


async def record_unchecked(member, signer, perms):
    """Sign the record of a reusable ticket as *member*, whatever its rights."""
    replica = member.node.replica
    caveats = {CAVEAT_CHILD_PERMS: perms, CAVEAT_GRANTS: 0, CAVEAT_ISSUE_BEFORE: NEVER_MS}
    grant = Grant(
        audience=reusable_audience(signer.public),
        akind=JOIN,
        scopes=(Scope(0, (), replica.store.root),),
        perms=perms | p.DELEGATE,
        max_depth=8,
        nbf_ms=0,
        exp_ms=NEVER_MS,
        caveats=tuple(sorted(caveats.items())),
        label="worker",
    )
    entry = make_entry(
        replica.signer,
        mesh_id=replica.mesh_id,
        lane=LANE_AUTHORITY,
        seq=1,
        prev=replica.mesh_id,
        hlc=wall_ms() << 16,
        kind=KIND_GRANT,
        leaf=rights(member).leaf,
        body=grant.encode(),
    )
    return entry, (*replica.port.chain_of(rights(member).leaf), entry.encode())


@pytest.mark.parametrize(("role", "perms"), [("worker", p.READ), ("member", p.READ | p.ADMIN)])
async def test_a_record_beyond_its_authors_rights_is_refused(tmp_path, role, perms):
    async with mesh_of(tmp_path) as mesh:
        ben, seed = await mesh.join("ben", role=role), os.urandom(32)
        with pytest.raises(Denied):
            await reusable(ben, role="root")
        entry, chain = await record_unchecked(ben, SeedSigner(seed), perms)
        await mesh.close("ben")
        await mesh.anna.node.request(lambda number: TakeIn(number, (entry.encode(),)))
        ticket = Ticket(
            ben.node.mesh_id, ben.node.node_key, entry.id, seed, NEVER_MS, (), "", chain, True
        )
        with pytest.raises(Denied):
            await exchange(mesh, ticket.encode(), mesh.anna)


async def test_a_member_that_may_not_invite_admits_nobody(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        ticket = await reusable(mesh.anna)
        with pytest.raises(Unavailable):
            await exchange(mesh, ticket, await mesh.join("ben", role="worker"), timeout_s=0.5)
        assert not (tmp_path / "runner").exists()


async def test_the_founder_revokes_an_inviters_runners_while_their_admitter_is_off(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        inviter, admitter = await mesh.join("inviter"), await mesh.join("admitter")
        runner = await admit(mesh, await reusable(inviter), admitter)
        await runner.new("work")
        await mesh.agree(mesh.anna, runner)
        await mesh.close("admitter")
        result = await mesh.anna.do("revoke", who="inviter", yes=True)
        assert {member["name"] for member in result["out"]} == {"inviter", "runner"}
        assert [member["name"] for member in result["unreached"]] == ["admitter"]
        assert not belongs(runner, at=mesh.anna)
        assert "work" in await mesh.anna.titles()


async def test_an_admitter_revokes_the_runners_that_the_revoker_may_not(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        ticket = await reusable(await mesh.join("inviter", by=ben))
        runner = await admit(mesh, ticket, anna)
        other = await admit(mesh, await reusable(ben), anna, "other")
        mesh.nursery.start_soon(reusable_tickets.watch_inviters, anna.node)
        await ben.do("revoke", who="inviter", yes=True)
        await until(lambda: not belongs(runner, at=anna))
        assert belongs(other, at=anna)
        with pytest.raises(Denied):
            await exchange(mesh, ticket, anna, "late")
