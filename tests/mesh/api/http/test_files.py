"""Uploads and downloads over HTTP: authorization, ranges, and what a browser may do with them."""

from __future__ import annotations

import base64
import os
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.features.tasks.steering.instructions import corrections_of
from mesh.worknode.outputs.files import FILE_BYTES_MAX
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.api.http.sites import Site, open_site
from tests.waiting import until

pytestmark = pytest.mark.integration
PNG = b"\x89PNG\r\n\x1a\n" + bytes(20)
SCRIPT = b"<svg xmlns='http://www.w3.org/2000/svg'><script>alert(1)</script></svg>"


async def upload(site: Site, query: str, content: bytes) -> Any:
    return (await site.ask("POST", f"/v1/files?{query}", content)).data


async def test_an_upload_is_downloaded_whole_or_from_an_offset(tmp_path: Path) -> None:
    content = os.urandom(3_000_000)
    async with open_site(tmp_path) as site:
        file = await upload(site, "node=/&name=na%C3%AFve%22.bin&meta=a=b=c&pin=true", content)
        assert (file["name"], file["meta"], file["pinned"]) == ('naïve".bin', {"a": "b=c"}, True)
        full = await site.ask("GET", f"/v1/files/{file['id']}")
        assert full.body == content
        assert full.headers["etag"] == f'"{file["sha256"]}"'
        assert full.headers["content-disposition"].endswith("na%C3%AFve%22.bin")
        rest = await site.ask("GET", f"/v1/files/{file['sha256']}", Range="bytes=2999990-")
        assert (rest.status, rest.body) == (206, content[-10:])
        small = {"node": "/", "name": "s", "content": base64.b64encode(b"small").decode()}
        file = (await site.ask("POST", "/v1/op/file_upload", small)).data
        assert (await site.ask("GET", f"/v1/files/{file['id']}")).body == b"small"
        await site.ask("POST", "/v1/op/file_delete", {"file": file["id"]})
        assert (await site.ask("GET", f"/v1/files/{file['id']}")).status == 404


async def test_no_download_has_a_type_that_a_browser_executes(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        for name, content, served in (
            ("a.png", PNG, "image/png"),
            ("b.png", SCRIPT, "application/octet-stream"),
            ("c.svg", SCRIPT, "application/octet-stream"),
            ("d.html", SCRIPT, "text/plain; charset=utf-8"),
        ):
            file = await upload(site, f"node=/&name={name}", content)
            headers = (await site.ask("GET", f"/v1/files/{file['id']}")).headers
            assert headers["content-type"] == served
            assert headers["content-disposition"].startswith("attachment")
            assert headers["content-security-policy"] == "default-src 'none'; sandbox"
            assert headers["x-content-type-options"] == "nosniff"


async def test_a_token_reaches_only_the_files_of_its_subtree(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        inside, outside = [(await site.do("create", title=title))["id"] for title in ("in", "out")]
        secret = await upload(site, f"node={outside}&name=secret", b"secret")
        confined = site._replace(token=(await site.do("token_create", under=inside))["token"])
        reader = site._replace(token=(await site.do("token_create", may=["read"]))["token"])
        own = await upload(confined, f"node={inside}&name=own", b"own")
        for caller, method, path, status in (
            (confined, "GET", f"/v1/files/{own['id']}", 200),
            (confined, "GET", f"/v1/files/{secret['id']}", 403),
            (confined, "GET", f"/v1/files/{secret['sha256']}", 404),
            (confined, "POST", f"/v1/files?node={outside}&name=x", 403),
            (reader, "GET", f"/v1/files/{secret['id']}", 200),
            (reader, "POST", f"/v1/files?node={inside}&name=x", 403),
            (site._replace(token=""), "GET", f"/v1/files/{own['id']}", 401),
        ):
            assert (await caller.ask(method, path)).status == status, path
        # No token below `all` can name a path on the node's machine.
        (tmp_path / "private").write_bytes(b"private")
        for name, args in (
            ("attach", {"node": inside, "files": [str(tmp_path / "private")]}),
            ("file_get", {"file": own["id"], "to": str(tmp_path / "written")}),
            ("artifacts", {"node": inside, "save": str(tmp_path / "written")}),
        ):
            assert (await site.ask("POST", f"/v1/op/{name}", args)).status == 403, name
        assert not (tmp_path / "written").exists()


async def test_a_bad_or_broken_upload_leaves_nothing(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        for query in ("node=/", "node=/&name=a/b", "node=/&name=a&media_type=x", "name=a&pin=2"):
            assert (await site.ask("POST", f"/v1/files?{query}")).status == 400, query
        huge = str(FILE_BYTES_MAX + 1)
        assert (
            await site.ask("POST", "/v1/files?node=/&name=a", Content_Length=huge)
        ).status == 400
        partial = tmp_path / "home" / "blobs" / "partial"
        async with await trio.open_tcp_stream("127.0.0.1", site.port) as stream:
            head = f"Host: 127.0.0.1:{site.port}\r\nAuthorization: Bearer {site.token}"
            request = f"POST /v1/files?node=/&name=cut HTTP/1.1\r\n{head}\r\nContent-Length: 9\r\n"
            await stream.send_all(f"{request}\r\nhalf".encode())
            await until(lambda: bool(list(partial.glob("*"))))
        await until(lambda: not list(partial.glob("*")))
        assert await site.do("file_list", node="/") == []


async def test_a_tokens_file_is_no_correction(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        task = (await site.do("create", title="Build"))["id"]
        await upload(site, f"node={task}&name=ci.txt", b"all green")
        await site.do("file_upload", node=task, name="spec.md", content="YQ==")
        assert [it.text for it in corrections_of(site.node.replica, id_bytes(task))] == ["spec.md"]
