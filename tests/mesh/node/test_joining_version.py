"""A machine that is still downloading the mesh is not taken for one of an old version."""

from __future__ import annotations

from mesh.core.version import VERSION
from mesh.engine import hello as hellos
from tests.crash.homes import found_mesh, invite
from tests.mesh.node.snapshots import bootstrap_home
from tests.worst.homes import up


async def test_both_hellos_of_a_download_name_the_version(tmp_path, monkeypatch):
    received = []
    check = hellos.check

    def record(hello, **options):
        received.append(hello)
        return check(hello, **options)

    monkeypatch.setattr(hellos, "check", record)
    async with up(found_mesh(tmp_path / "a")) as founder:
        await bootstrap_home(await invite(founder, tmp_path / "b"))
    assert {hello.version for hello in received} == {VERSION}
    assert len({hello.name for hello in received}) == 2
