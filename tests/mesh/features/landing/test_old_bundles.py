"""The bundles of earlier landers are deleted once nothing can need them."""

import pytest

from mesh.features.landing import old_bundles
from tests.mesh.features.files.helpers import advance, attach
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.integration
REPOSITORY, TIP = "a" * 40, "b" * 40


async def test_a_former_landers_bundles_go_after_a_month(tmp_path, monkeypatch):
    async def assume(member, branch, file):
        target = {"repository": REPOSITORY, "branch": branch, "take_over": True}
        await member.do("lander_assume", **target, commit=TIP, file=file["id"])

    async def states_after_landing(keep):
        target = {"repository": REPOSITORY, "branch": "main"}
        await ben.do("lander_advance", **target, onto=TIP, commit=TIP, keep=keep)
        return [file["state"] for file in await ben.do("file_list", node="/")]

    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        old, shared, current = [
            await attach(anna, "/", data, role="bundle", pin=True) for data in (b"1", b"2", b"3")
        ]
        await assume(anna, "main", old)
        await assume(anna, "release", shared)
        main = {"repository": REPOSITORY, "branch": "main", "onto": TIP, "commit": TIP}
        await anna.do("lander_advance", **main, file=shared["id"], keep=1)
        waiting = await anna.new("based on the old tip")
        await attach(anna, waiting, b"4", role="bundle")
        await mesh.agree(anna, ben)
        await assume(ben, "main", current)
        for _ in range(2):
            assert await states_after_landing(1) == ["available"] * 3
        advance(monkeypatch, ben.node, 31)
        assert await states_after_landing(1) == ["available"] * 3
        await ben.do("done", node=waiting)
        assert await states_after_landing(1) == ["deleted", "available", "available"]


async def test_a_bundle_that_its_lander_never_published_goes_after_a_day(tmp_path, monkeypatch):
    async def states_after_landing():
        anna.node.services.remove(old_bundles._OrphanSearch)
        await anna.do("lander_advance", **target, onto=TIP, commit=TIP, keep=9)
        return [file["state"] for file in await anna.do("file_list", node=folder)]

    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        target = {"repository": REPOSITORY, "branch": "main"}
        folder = (await anna.do("lander_assume", **target))["folder"]
        named, _orphan = [
            await attach(anna, folder, data, role="bundle", pin=True) for data in (b"1", b"2")
        ]
        await anna.do("lander_assume", **target, commit=TIP, file=named["id"])
        await mesh.agree(anna, ben)
        await attach(ben, folder, b"its chain may be on its way", role="bundle", pin=True)
        await mesh.agree(anna, ben)
        assert await states_after_landing() == ["available"] * 3
        advance(monkeypatch, anna.node, 1.1)
        assert await states_after_landing() == ["available", "deleted", "available"]
