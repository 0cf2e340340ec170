"""`mesh.join` starts from a member's state, as `mesh join` does."""

import socket
from functools import partial

import pytest
import trio

import mesh
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import Conflict, Unavailable
from mesh.replica.bootstrap import backfill, sender
from tests.mesh.features.members import LOOPBACK, mesh_of
from tests.mesh.node.snapshots import meta

pytestmark = pytest.mark.integration
SECRET = "zq7xkj9wv3secret"


@pytest.fixture
def join(tmp_path, monkeypatch):
    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    monkeypatch.setattr(backfill, "START_DELAY_MS", 3_600_000)
    return partial(mesh.join, home=tmp_path / "agent", listen=LOOPBACK, mdns=False)


async def invite(member, **options):
    return (await member.do("invite", **options))["ticket"]


@pytest.mark.full
async def test_more_runners_than_transfers_all_start_from_the_state(tmp_path, join, monkeypatch):
    monkeypatch.setattr(sender, "TRANSFERS_MAX", 1)
    monkeypatch.setattr(sender, "PART_BYTES", 50)

    async def run(name, ticket):
        async with join(ticket, home=tmp_path / name) as session:
            assert (await session.ask("status"))["lent_by"]

    async with mesh_of(tmp_path) as members, trio.open_nursery() as nursery:
        ticket = await invite(members.anna, reusable=True, ephemeral=True)
        for name in "bcd":
            nursery.start_soon(run, name, ticket)


async def test_a_secret_is_hidden_before_the_log_has_arrived(tmp_path, join):
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("deploy")
        await members.anna.do("update", node=task, add=[["comments", f"use {SECRET}"]])
        await members.anna.do("redact", node=task, secret=SECRET)
        async with join(await invite(members.anna, ephemeral=True)) as session:
            assert (await session.ask("status"))["lent_by"]
            shown = str(await session.ask("show", node=task))
            assert "use (redacted)" in shown and SECRET not in shown


@pytest.mark.full
async def test_a_short_program_leaves_a_permanent_home_with_the_log(tmp_path, join, monkeypatch):
    monkeypatch.setattr(backfill, "START_DELAY_MS", 500)
    async with mesh_of(tmp_path) as members, join(await invite(members.anna)):
        pass
    assert "loan.whole" in (tmp_path / "agent" / "node.log").read_text()
    assert meta(tmp_path / "agent", META_BACKFILL) is None


@pytest.mark.full
async def test_a_join_that_reached_no_member_gets_the_state_when_repeated(tmp_path, join):
    async with mesh_of(tmp_path) as members:
        ticket = await invite(members.anna, ephemeral=True, no_address=True)
        with pytest.raises(Unavailable):
            async with join(ticket, timeout_s=0.2):
                pass
        async with join(ticket, peers=members.anna.node.listen_addresses) as session:
            assert (await session.ask("status"))["lent_by"]


async def test_a_port_in_use_does_not_spend_the_ticket(tmp_path, join):
    async with mesh_of(tmp_path) as members:
        ticket = await invite(members.anna, ephemeral=True)
        with socket.create_server(LOOPBACK[0]) as taken, pytest.raises(Conflict):
            async with join(ticket, listen=[taken.getsockname()]):
                pass
        async with join(ticket, home=tmp_path / "other") as session:
            assert (await session.ask("status"))["member"]


@pytest.mark.full
async def test_a_read_of_the_history_waits_for_the_log(tmp_path, join, monkeypatch):
    monkeypatch.setattr(backfill, "START_DELAY_MS", 500)
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("deploy")
        async with join(await invite(members.anna, ephemeral=True)) as session:
            assert "deploy" in str(await session.ask("history", node=task))
