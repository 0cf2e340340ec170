"""A user's kind, field or node keeps its meaning, although the mesh uses the same name."""

from __future__ import annotations

import pytest

from mesh.core.errors import NotFound, UsageError
from mesh.features.automation.runner import Runner
from mesh.triggers import triggers
from mesh.worknode.lifecycle.markers import MARKER_KINDS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.automation.running import run_until_idle
from tests.mesh.features.members import mesh_of


@pytest.mark.parametrize("kind", MARKER_KINDS)
async def test_an_item_of_a_markers_kind_is_an_ordinary_item(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(triggers, "SETTLE_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("kind_add", name=kind, status="active,closed")
        await anna.do("trigger_add", type="event", when=f"kind = {kind}", notify=["all"])
        task = await anna.new("Migrate")
        fields = {"status": "active", "blocks": [task]}
        item = await anna.new("Reboot", kind=kind, under=task, key=kind, set=fields)
        assert (await anna.do("show", node=task))["stage"] == "waiting"
        assert "Reboot" in await anna.titles()
        await run_until_idle(Runner(anna.node))
        assert len(await anna.do("list", kind="message")) == 1
        await anna.do("update", node=item, status="closed")
        assert (await anna.do("show", node=task))["stage"] == "ready"


async def test_a_pruning_keeps_an_open_item_of_a_markers_kind(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("kind_add", name="restart", status="active,closed")
        task = await anna.new("Migrate")
        await anna.new("Reboot", kind="restart", under=task, set={"status": "active"})
        await anna.do("done", node=task)
        await anna.do("done", node=await anna.new("Old"))
        await anna.do("prune", older_than="0s", yes=True)
        titles = await anna.titles()
        assert "Reboot" in titles and "Old" not in titles


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("share_by", "email"),
        ("share_by", ["email", "post"]),
        ("alert_after", "the third complaint"),
        ("alert_after", -5),
        ("alert_after", True),
    ],
)
async def test_a_value_that_is_no_setting_is_stored_with_a_warning(tmp_path, name, value):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        created = await anna.new("Reports", kind="swarm", key="reports", set={name: value})
        updated = await anna.new("Letters", kind="swarm")
        await anna.do("update", node=updated, set={name: value})
        (warning,) = anna.context.warnings
        assert name in warning and "without effect" in warning
        for swarm in (created, updated):
            assert (await anna.do("show", node=swarm))["fields"][name] == value
        assert (
            anna.node.tasks.settings.watched() == []
            and not anna.node.tasks.settings.has_shares_by_region()
        )


async def test_such_a_value_can_be_searched_for_and_added_to(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Reports", kind="swarm", set={"share_by": "email"})
        assert [it["id"] for it in await anna.do("list", where="share_by = email")] == [swarm]
        updated = await anna.do("update", node=swarm, add={"alert_after": "lunch"})
        assert updated["fields"]["alert_after"] == ["lunch"]
        await anna.do("update", node=swarm, set={"alert_after": "2m"})
        assert anna.node.tasks.settings.watched() == [id_bytes(swarm)]


async def test_a_users_own_kind_still_checks_a_field_of_that_name(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.do("kind_add", name="letter", fields=["alert_after:register:int"])
        with pytest.raises(UsageError, match="alert_after"):
            await mesh.anna.new("Letter", kind="letter", set={"alert_after": "lunch"})


async def test_a_voters_name_comes_before_the_start_of_anothers_key(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        name = anna.node.node_key.hex()[0]
        await mesh.agree(anna, await mesh.join(name))
        await anna.do("voters_add", who="anna", others=[name])
        left = await anna.do("voters_remove", who=name)
        assert [voter["name"] for voter in left["voters"]] == ["anna"]
        with pytest.raises(NotFound):
            await anna.do("voters_remove", who="")
