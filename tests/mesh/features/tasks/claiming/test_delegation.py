"""Work stealing with capability transfer: a confined region obtains the right to help."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from attrs import evolve, frozen

from capability.permissions import CLAIM, DELEGATE
from mesh.core.errors import Denied, UsageError
from mesh.core.writes import SetRegister
from mesh.features.tasks.claiming import delegation
from mesh.swarm.delegation import GRANT_MS, OPT_IN, Permissions
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import WAIT_S_MAX, Member, Members, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


@frozen
class Regions:
    """Anna's swarm has two tasks; the helper node may work only in its own, empty swarm."""

    mesh: Members
    helper: Member
    swarm: str

    def rights(self) -> Permissions:
        return delegation.permissions_of(self.mesh.anna.node)

    def can_claim(self) -> bool:
        node = self.helper.node
        return bool(delegation.permissions_of(node).on(node.node_key, id_bytes(self.swarm), CLAIM))

    def is_offered(self, member: Member, rights: Permissions | None = None) -> bool:
        keys = self.mesh.anna.node.node_key, member.node.node_key
        return (rights or self.rights()).offer(*keys, id_bytes(self.swarm)) is not None

    async def allow(self) -> None:
        await self.mesh.anna.do("steal", allow=self.swarm)
        await self.mesh.agree(self.mesh.anna, self.helper)

    async def steal(self) -> str:
        with trio.fail_after(WAIT_S_MAX):
            while (task := await self.helper.do("steal")) is None:  # noqa: ASYNC110
                await trio.sleep(0.1)
        return str(task["id"])


@asynccontextmanager
async def regions(folder: Path) -> AsyncIterator[Regions]:
    async with mesh_of(folder) as mesh:
        anna = mesh.anna
        swarm = await anna.new("US", kind="swarm", set=[["region", "us"]])
        home = await anna.new("EU", kind="swarm", set=[["region", "eu"]])
        for title in ("one", "two"):
            await anna.new(title, under=swarm)
        helper = await mesh.join("eve", role="worker", under=home, reads_all=True)
        helper.node.beats.region = "eu"
        mesh.nursery.start_soon(delegation.serve, anna.node)
        yield Regions(mesh, helper, swarm)


@pytest.fixture(autouse=True)
def _short_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delegation, "STEP_S", 0.05)


async def test_a_worker_waits_for_its_grant_and_finishes_after_an_opt_out(tmp_path: Path) -> None:
    async with regions(tmp_path) as setup:
        anna, helper = setup.mesh.anna, setup.helper
        await setup.allow()
        task = await helper.do("ready", claim=True, waits=True)
        assert task["claim"]["won"]
        (grant,) = setup.rights().on(helper.node.node_key, id_bytes(setup.swarm), CLAIM)
        assert not grant.perms & DELEGATE
        assert grant.exp_ms <= anna.node.now().wall_ms + GRANT_MS
        await setup.mesh.agree(anna, helper)

        await anna.do("steal", deny=setup.swarm)
        await setup.mesh.agree(anna, helper)
        assert await helper.do("ready") == []
        await helper.do("done", node=task["id"], result="long " * 1_000)
        await until(lambda: not setup.can_claim())
        await setup.mesh.agree(anna, helper)
        assert (await anna.do("show", node=task["id"]))["status"] == "completed"
        # The helper is still a member, and can be invited back.
        await setup.allow()
        assert await setup.steal() != task["id"]


async def test_only_a_delegator_can_opt_in_and_only_workers_are_granted(tmp_path: Path) -> None:
    async with regions(tmp_path) as setup:
        anna = setup.mesh.anna
        worker = await setup.mesh.join("walt", role="worker")
        observer = await setup.mesh.join("olga", role="observer")
        assert not setup.is_offered(setup.helper)
        with pytest.raises(Denied, match="DELEGATE"):
            await worker.do("steal", allow=setup.swarm)
        await worker.node.submit([SetRegister(id_bytes(setup.swarm), 0, OPT_IN, value=True)])
        await setup.mesh.agree(anna, worker)
        assert not setup.is_offered(setup.helper)
        with pytest.raises(UsageError):
            await anna.do("steal", allow=setup.swarm, deny=setup.swarm)

        await setup.allow()
        assert setup.is_offered(setup.helper)
        assert not setup.is_offered(observer)
        assert not setup.is_offered(worker), "it has the right already"


async def test_a_grant_is_renewed_unless_a_person_has_revoked_it(tmp_path: Path) -> None:
    async with regions(tmp_path) as setup:
        await setup.allow()
        await setup.steal()
        assert not setup.is_offered(setup.helper)
        later = evolve(setup.rights(), wall_ms=setup.rights().wall_ms + GRANT_MS * 3 // 4)
        assert setup.is_offered(setup.helper, later)

        await setup.mesh.anna.do("revoke", who="eve", on=setup.swarm, yes=True)
        assert not setup.is_offered(setup.helper)
        await setup.allow()
        await until(setup.can_claim)
