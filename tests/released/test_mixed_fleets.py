"""A released node agrees with reusable tickets, and with the revocation of a whole fleet."""

from contextlib import ExitStack

import pytest
import trio

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.features.access.runners import admit_runners, bodies, runs
from tests.mesh.features.members import mesh_of
from tests.released.mixed import agreed_hash, converge, mixed_mesh
from tests.released.release import ReleasedMachine
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.slow
def test_a_released_node_accepts_a_runner_but_admits_none(tmp_path):
    with mixed_mesh(tmp_path, "0.4.0") as (new, old), ExitStack() as stack:
        stack.callback((runner := Machine(tmp_path / "runner")).end)
        ticket = new.ok("invite", "--reusable", "--ephemeral", "--no-address")["ticket"]
        join = ("join", ticket, *LOOPBACK_ONLY, "--peer")
        runner.fails(7, *join, old.ok("status")["listen"][0], "--timeout", "1")
        runner.ok(*join, new.ok("status")["listen"][0])
        task = runner.ok("create", "Built")["id"]
        runner.ok("leave", "--yes")
        converge(new, old)
        assert old.ok("show", task)["title"] == "Built"
        ReleasedMachine(tmp_path / "other", "0.4.0").fails(2, "join", ticket, *LOOPBACK_ONLY)


@pytest.mark.slow
@pytest.mark.timeout(900)
async def test_a_member_that_has_admitted_2000_is_revoked(tmp_path):
    async def released(name):
        stack.callback((machine := ReleasedMachine(tmp_path / name, "0.4.0")).end)
        ticket = (await anna.do("invite"))["ticket"]
        await trio.to_thread.run_sync(machine.ok, "join", ticket, *LOOPBACK_ONLY)
        return machine

    with ExitStack() as stack:
        async with mesh_of(tmp_path) as mesh:
            anna, written = mesh.anna, await bodies(mesh.anna)
            scaler = await mesh.join("scaler")
            await mesh.close("anna")  # It receives the entries faster in bulk.
            await admit_runners(scaler, 2_000, written)
            anna = await mesh.open("anna")
            await until(
                lambda: anna.node.replica.port.roots() == scaler.node.replica.port.roots(),
                within_s=300,
                pause_s=1,
            )
            early = await released("early")
            before = await agreed_hash(anna, early)
            await mesh.close("scaler")  # So it gets the whole revocation with a refusal.
            assert len((await anna.do("revoke", who="scaler", yes=True))["out"]) == 2_001
            assert (runs(anna), anna.node.replica.state_hash()) == (2_000, before)
            assert len(anna.node.replica.entry_store.ledger.members()) == 2
            assert await agreed_hash(anna, early) == before
            assert await agreed_hash(anna, await released("late")) == before
            scaler = await mesh.open("scaler")
            await until(scaler.node.replica.writer.session_grants.revocation_reason)
