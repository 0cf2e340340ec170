"""The web UI behind a proxy: the setting `ui_url`, and the hosts and origins that it admits."""

from random import Random

import pytest

from mesh.core.ui_url import UiUrl, hosts_of, parse_ui_url
from tests.mesh.api.http.sites import open_site

URL = "https://desk.example.test:8443"


def test_an_address_is_stored_as_a_browser_names_its_origin():
    assert parse_ui_url(" HTTPS://Desk.Example.test:443/ ") == "https://desk.example.test"
    assert parse_ui_url("https://[fd7a::1]:8443") == "https://[fd7a::1]:8443"
    assert hosts_of("https://[fd7a::1]:8443") == {"[fd7a::1]", "[fd7a::1]:8443"}


@pytest.mark.parametrize(
    "text",
    [
        *("http://desk.test", "desk.test", "https://", "https://*.test", "https://a b"),
        *("https://desk.test/mesh", "https://desk.test/#mesh_secret", "https://a:secret@desk.test"),
        *("https://desk.test:99999", "https://bücher.test", f"https://{'a' * 150}"),
    ],
)
def test_any_other_address_is_refused_without_quoting_a_secret(text):
    with pytest.raises(ValueError, match=r"^(?!.*secret)"):
        parse_ui_url(text)


def test_whatever_is_accepted_is_one_origin():
    random, pieces = Random(0), [*"aB.:/@#?[]*% \n\\", "443", "::1"]
    for _ in range(2_000):
        try:
            url = parse_ui_url("https://" + "".join(random.choices(pieces, k=4)))
        except ValueError:
            continue
        assert parse_ui_url(url) == url and url.removeprefix("https://") in hosts_of(url)


async def test_only_the_one_host_and_origin_are_admitted_and_only_with_a_token(tmp_path):
    async with open_site(tmp_path, may=["ui", "list"]) as site:

        async def status(**headers):
            return (await site.ask("POST", "/v1/op/list", **headers)).status

        proxied = {"Host": "desk.example.test:8443", "Origin": URL}
        assert await status(**proxied) == await status(Origin=URL) == await status(Host="") == 403
        site.node.services.add(UiUrl(lambda: URL))
        assert await status(**proxied) == await status() == 200
        # nginx sends the host without its port for `$host`, and by default that of the listener.
        assert await status(Host="desk.example.test", Origin=URL) == await status(Origin=URL) == 200
        assert await status(**proxied, Authorization="") == 401
        for host in ("example.test", "a.desk.example.test:8443", "desk.example.test:9"):
            assert await status(Host=host) == await status(Host=host, Origin=URL) == 403
        for origin in ("http://desk.example.test:8443", "https://desk.example.test", "null", ""):
            assert await status(Host=proxied["Host"], Origin=origin) == 403
        link = (await site.ask("POST", "/v1/op/ui")).data
        assert link["url"].startswith(f"{URL}/#mesh_")
        assert link["local_url"] == f"http://127.0.0.1:{site.port}"


async def test_a_pages_token_needs_no_authorization_header_and_its_cookie_is_not_enough(tmp_path):
    async with open_site(tmp_path, may=["ui"]) as site:

        async def sign_in(**headers):
            code = (await site.ask("POST", "/v1/op/ui")).data["url"].partition("#")[2]
            return await site.ask("POST", "/v1/page", Mesh_Token=code, **headers)

        async def status(**headers):
            basic = {"Authorization": "Basic ZHVtbXk="}
            return (await site.ask("POST", "/v1/op/board", **basic, **headers)).status

        site.node.services.add(UiUrl(lambda: URL))
        local = await sign_in(Origin=f"http://127.0.0.1:{site.port}")
        assert "set-cookie" not in local.headers
        assert await status(Mesh_Token=local.data["token"]) == 200

        cookie, *attributes = (await sign_in(Origin=URL)).headers["set-cookie"].split("; ")
        assert cookie.startswith("__Host-mesh-8443=")
        assert {"HttpOnly", "Secure", "SameSite=strict", "Max-Age=2592000"} <= {*attributes}
        assert await status(Cookie=cookie, Mesh_Token="cookie", Origin=URL) == 200
        assert await status(Cookie=cookie) == await status(Cookie=cookie, Origin=URL) == 401
        assert await status(Mesh_Token="cookie") == 401
        foreign = "https://desk.example.test"
        assert await status(Cookie=cookie, Mesh_Token="cookie", Origin=foreign) == 403
