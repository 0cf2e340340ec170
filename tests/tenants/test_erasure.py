"""An erased customer stays erased."""

import pytest

from mesh.core.errors import MeshError
from tests.mesh.features.members import mesh_of
from tests.mesh.features.pruning.apart import away, back, prune
from tests.tenants.service import app_of, holders_of, parent

pytestmark = pytest.mark.full


async def test_the_name_of_an_erased_tenant_takes_no_task(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await app_of(anna)
        await anna.new("adopted", kind="swarm", under=app)
        for name in ("acme", "adopted"):
            await anna.do("archive", node=await parent(anna, name))
        await prune(anna)
        for name in ("acme", "adopted"):
            with pytest.raises(MeshError, match="erased"):
                await parent(anna, name)
        assert (await anna.do("tenant_list", under=app))["count"] == 0


async def test_late_writes_are_reported_and_erased_again(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await app_of(anna)
        chat = await anna.do("create", title="Chat", under=app, tenant="PRIVATE-NAME")
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.do("send", node=chat["id"], value='"PRIVATE-MESSAGE"')
            await ben.new("PRIVATE-TASK", under=app, tenant="PRIVATE-NAME")
        await anna.do("archive", node=chat["parent"])
        await prune(anna)
        ben = await back(mesh)
        assert await anna.do("ready") == await ben.do("ready") == []
        assert (await anna.do("tenant_list", under=app))["count"] == 0
        causes = {it["code"]: it for it in (await anna.do("report"))["causes"]}
        assert causes["pruned_written"]["tasks"][0]["id"] == chat["id"]
        stub = chat["parent"][:8]
        assert f"mesh prune {stub}" in causes["erased_written"]["hint"]

        await anna.do("prune", node=stub, yes=True)
        await mesh.agree(anna, ben)
        assert (await anna.do("report"))["causes"] == []
        with pytest.raises(MeshError, match="erased"):
            await parent(ben, "PRIVATE-NAME")
    assert holders_of(tmp_path, "PRIVATE-") == []
