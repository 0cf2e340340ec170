"""Periodic jobs follow the members' profiles without reading those of departed runners."""

import pytest

from mesh.features.agents import publishers as module
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_writes
from mesh.features.monitoring import peer_down
from mesh.features.monitoring.alerts import Problem
from mesh.features.monitoring.peer_down import down_peers
from mesh.replica import transient
from tests.mesh.features.members import mesh_of
from tests.waiting import until


async def test_publishers_follow_new_members_writes_and_revocations(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        assert publishers(node, "_x") == [node.node_key]
        ben = await mesh.join("ben")
        for value in (1, None, 2):
            await ben.node.submit(profile_writes(ben.node.replica, "_x", value, node_name="ben"))
            await mesh.agree(mesh.anna, ben)
            assert (ben.node.node_key in publishers(node, "_x")) == (value is not None)
        assert len(transient.lasting_members(node.replica.entry_store)) == 2
        await mesh.anna.do("revoke", who="ben", yes=True)
        assert publishers(node, "_x") == [node.node_key]
        assert transient.lasting_members(node.replica.entry_store) == [node.node_key]


async def test_a_departed_runner_is_read_only_once(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        runner = (await mesh.join("runner", ephemeral=True)).node.node_key
        await mesh.close("runner")
        await until(lambda: not node.hellos())
        await mesh.anna.do("forget", peer=runner.hex())

        def look():
            present = transient.current_members(node.replica, ())
            return publishers(node, "_x"), present, list(down_peers(node))

        first = look()
        with monkeypatch.context() as patch:
            patch.delattr(module, "profile_field")
            patch.delattr(transient, "_is_ephemeral")
            patch.delattr("capability.cuts.Cuts.members")
            assert look() == first == ([node.node_key], [node.node_key], [])


async def test_a_member_that_has_left_is_not_down(tmp_path, monkeypatch):
    """Its last heartbeat may still arrive through a peer, after this node has forgotten it."""
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        ben = await mesh.join("ben")
        key = ben.node.node_key
        await until(lambda: node.beats.is_expected(key))
        monkeypatch.setattr(type(node), "known_peers", lambda _: [])
        monkeypatch.setattr(peer_down, "DOWN_S", 0)
        monkeypatch.setattr(type(node.beats), "is_lease_expired", lambda *_, **__: True)
        assert key.hex() in [problem.subject for problem in down_peers(node)]
        await ben.do("leave", yes=True, force=True)
        await mesh.agree(mesh.anna, ben)
        assert key.hex() not in [problem.subject for problem in down_peers(node)]


@pytest.mark.parametrize("departure", ["leave", "revoke"])
async def test_any_member_ends_the_alert_about_a_former_member(tmp_path, departure):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        ben = await mesh.join("ben")
        reporter = await mesh.join("cleo")
        problem = Problem(ben.node.node_key.hex(), "ben is down", "")
        await reporter.node.submit(
            peer_down.alert_writes(reporter.node.replica, problem, severity="high", nonce=bytes(16))
        )
        await mesh.agree(anna, ben, reporter)
        await mesh.close("cleo")
        assert peer_down.stale_alert_writes(anna.node) == []
        if departure == "leave":
            await ben.do("leave", yes=True, force=True)
            await mesh.agree(anna, ben)
        else:
            await anna.do("revoke", who="ben", yes=True)
        await anna.node.submit(peer_down.stale_alert_writes(anna.node))
        assert [alert["status"] for alert in await anna.do("list", kind="alert")] == ["over"]
