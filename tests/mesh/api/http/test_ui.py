"""The web UI's files, and signing in."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from mesh.api.http import token_handlers
from mesh.api.http.ui import FILES
from tests.mesh.api.http.sites import Site, open_site


async def sign_in(site: Site) -> str:
    """Exchange a sign-in code for a browser token."""
    with_code = {"Authorization": f"Bearer {await sign_in_code(site)}"}
    return str((await site.ask("POST", "/v1/page", **with_code)).data["token"])


async def sign_in_code(site: Site) -> str:
    """Return the sign-in code that `mesh ui` puts in the URL's fragment."""
    url = (await site.ask("POST", "/v1/op/ui")).data["url"]
    return str(url.partition("#")[2])


async def test_login_code_is_single_use_and_valid_only_for_login(tmp_path: Path) -> None:
    async with open_site(tmp_path, may=["ui"]) as site:
        with_code = {"Authorization": f"Bearer {await sign_in_code(site)}"}
        assert (await site.ask("POST", "/v1/op/list", **with_code)).status == 403
        token = (await site.ask("POST", "/v1/page", **with_code)).data["token"]
        assert (await site.ask("POST", "/v1/page", **with_code)).status == 401
        with_token = {"Authorization": f"Bearer {token}"}
        assert (await site.ask("POST", "/v1/page", **with_token)).status == 403
        assert (await site.ask("POST", "/v1/op/board", **with_token)).status == 200
        assert (await site.ask("POST", "/v1/op/invite", **with_token)).status == 403


async def test_oldest_browser_session_is_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_handlers, "BROWSER_TOKENS_MAX", 2)
    async with open_site(tmp_path, may=["ui"]) as site:
        tokens = [await sign_in(site) for _ in range(3)]
        statuses = [
            (await site.ask("POST", "/v1/op/board", Authorization=f"Bearer {token}")).status
            for token in tokens
        ]
        assert statuses == [401, 200, 200]


async def test_assets_are_local_and_make_no_external_requests(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        home = await site.ask("GET", "/", Authorization="")
        assert home.status == 200 and home.headers["content-type"].startswith("text/html")
        assert (await site.ask("GET", "/page/nonsense.js", Authorization="")).status == 404
        for path in (*FILES.glob("vendor/*.js"), *FILES.glob("vendor/*.css")):
            response = await site.ask("GET", f"/page/vendor/{path.name}", Authorization="")
            assert response.body == path.read_bytes()
            assert path.with_suffix(".LICENSE").exists()
        for path in FILES.glob("*.*"):
            response = await site.ask("GET", f"/page/{path.name}", Authorization="")
            assert response.body == path.read_bytes()
            text = response.body.decode().replace("http://www.w3.org/2000/svg", "")
            assert not re.search(r"(?:https?:)?//\w+\.\w", text), path.name
            # The content security policy would refuse these, or they could turn data into markup.
            assert not re.search(r"<script>|\son\w+=|\sstyle=|innerHTML|eval\(", text), path.name
