"""Renaming a node, and leaving the mesh permanently."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Conflict, Denied, Precondition, Unavailable
from tests.mesh.features.members import mesh_of
from tests.waiting import until


async def test_new_name_replicates_and_persists(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        bob = await mesh.join("bob")
        task = await bob.new("task")
        assert await bob.do("rename", name="robert") == {
            "node_id": bob.node.node_key.hex(),
            "name": "robert",
            "was": "bob",
        }
        await mesh.agree(mesh.anna, bob)
        assert (await bob.do("status"))["name"] == "robert"
        assert [peer["name"] for peer in await mesh.anna.do("peers")] == ["robert"]
        assert {row["by"][:6] for row in await mesh.anna.do("history", node=task)} == {"robert"}
        with pytest.raises(Conflict, match="already named 'anna'"):
            await bob.do("rename", name="anna")
        assert (await mesh.anna.do("revoke", who="robert", dry_run=True))["name"][:6] == "robert"
        olga = await mesh.join("olga", role="observer")
        with pytest.raises(Denied):
            await olga.do("rename", name="olaf")


async def test_leaving_node_releases_its_tasks_and_is_no_longer_dialled(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        bob = await mesh.join("bob")
        await bob.do("claim", "coder", node=task)
        preview = await bob.do("leave")
        assert (preview["members"], preview["done"], preview["mesh"]) == (1, False, "acme")
        assert (await bob.do("leave", yes=True))["done"]
        view = await mesh.anna.do("show", node=task)
        assert view["status"] == "pending"
        assert (await mesh.anna.do("status"))["members"] == 1


async def test_leaving_with_unreplicated_data_is_refused(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(Precondition, match="only member"):
            await mesh.anna.do("leave", yes=True)
        bob = await mesh.join("bob")
        with pytest.raises(Precondition, match="founded the mesh"):
            await mesh.anna.do("leave", yes=True)
        await mesh.close("anna")
        await until(lambda: len(bob.node.peers_gone()) == 1)
        await bob.new("only here")
        with pytest.raises(Unavailable, match="no member has all"):
            await bob.do("leave", yes=True, timeout=0.1)
        assert (await bob.do("status"))["members"] == 2, "it has not left"
