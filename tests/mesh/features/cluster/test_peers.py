"""`mesh peers` says how things are now."""

from tests.mesh.features.members import mesh_of


async def test_a_peer_that_has_the_last_write_reads_as_in_sync(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.features.cluster.handlers._COMPARE_S_MAX", 30)
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        await mesh.anna.new("Design")
        await mesh.agree(mesh.anna, ben)
        assert [peer["in_sync"] for peer in await ben.do("peers")] == [True]
