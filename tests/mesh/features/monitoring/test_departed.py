"""Periodic jobs follow the members' profiles without reading those of departed runners."""

from mesh.features.agents import publishers as module
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_writes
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
