"""A restored node learns from its peers which tokens of its backup were revoked since."""

import pytest
import trio

from mesh.api.socket.server import bind_socket, serve
from mesh.core.inputs import USER
from mesh.features.automation.expiry import clean_up
from mesh.node.clock import wall_ms
from mesh.node.restore import restore_home
from mesh.operations import revoked_tokens
from mesh.transport import tcp
from tests.mesh.api.http.sites import Site
from tests.mesh.features.files.helpers import advance
from tests.mesh.features.members import mesh_of
from tests.mesh.node.nodes import LOOPBACK
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("role", ["member", "confined", "observer"])
async def test_a_restore_revives_no_revoked_token(tmp_path, role):
    async with mesh_of(tmp_path) as mesh:
        swarm = await mesh.anna.new("Jobs", kind="swarm")
        ticket = {"under": swarm} if role == "confined" else {"role": role}
        ben = await mesh.join("ben", **ticket)
        made = [await ben.do("token_create", name=name) for name in ("leaked", "kept")]
        await ben.do("backup", file=str(tmp_path / "backup"))
        await ben.do("token_revoke", name="leaked")
        await mesh.agree(mesh.anna, ben)
        for name in ("ben", "anna"):
            await mesh.close(name)
        restore_home(tmp_path / "backup", tmp_path / "again", wall_ms())
        ben = await mesh.open("again")
        made.append(await ben.do("token_create", name="new"))
        web = await tcp.bind(LOOPBACK)
        sites = [Site(ben.node, tcp.bound_addresses(web)[0][1], it["token"]) for it in made]

        async def statuses():
            return [(await site.ask("POST", "/v1/op/list", {})).status for site in sites]

        stop = trio.Event()
        with bind_socket(ben.node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, ben.node, listener, stop, web)
                assert await statuses() == [503, 503, 200]
                anna = await mesh.open("anna")
                await ben.node.find(anna.node.listen_addresses[0], USER)
                await until(lambda: not ben.node.replica.recovery.is_active)
                assert await statuses() == [401, 200 if role == "member" else 401, 200]
                stop.set()
        await clean_up(ben.node)
        listed = [token["name"] for token in await ben.do("token_list")]
        assert listed == (["kept", "new"] if role == "member" else ["new"])


async def test_a_revocation_is_dropped_once_its_token_would_have_expired(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        for name, ttl in (("brief", "1d"), ("long", "9d"), ("last", "9d")):
            await anna.do("token_create", name=name, ttl=ttl)
        for name in ("brief", "long"):
            await anna.do("token_revoke", name=name)
        advance(monkeypatch, anna.node, 2)
        await anna.do("token_revoke", name="last")
        assert len(revoked_tokens._records(anna.node)) == 2
