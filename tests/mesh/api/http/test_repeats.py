"""A write that is sent again with its id has no second effect."""

import pytest
import trio

from mesh.api.http import repeats
from tests.mesh.api.http.sites import open_site

pytestmark = pytest.mark.integration


async def test_an_id_succeeds_once_for_its_token_while_it_is_kept(tmp_path, monkeypatch):
    async with open_site(tmp_path) as site:
        ids = []

        async def create(name, under="/", **headers):
            body = {"title": "Logo", "under": under}
            response = await site.ask("POST", "/v1/op/create", body, Mesh_Request=name, **headers)
            ids.append(response.data["id"] if response.status == 200 else None)

        await create("a", under="/nowhere")
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(create, "a")
        assert ids[0] is None and ids[1] == ids[2] == ids[3]
        other = (await site.do("token_create"))["token"]
        await create("a", Authorization=f"Bearer {other}")
        await create("b")
        monkeypatch.setattr(repeats, "KEPT_S", 0)
        await create("a")
        assert len(await site.do("list", kind="task")) == 4


async def test_a_repeated_upload_attaches_one_file(tmp_path):
    async with open_site(tmp_path) as site:
        path = f"/v1/files?node={(await site.do('create', title='Logo'))['id']}&name=a.txt"
        first, second = [await site.ask("POST", path, b"red", Mesh_Request="a") for _ in range(2)]
        assert first.data == second.data
        assert site.node.calls["file_upload"].count == 1
