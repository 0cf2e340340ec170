"""Nodes reach each other through a fake SSH host, and only through one that the user has named."""

import socket
import sys
from contextlib import asynccontextmanager, chdir
from pathlib import Path

import pytest
import trio
from attrs import evolve

from capability.ticket import decode_ticket
from mesh.node import tunnels
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from mesh.replica.bootstrap import sender
from mesh.transport import ssh, tcp
from mesh.transport.routes import open_routes
from tests.crash.homes import converge, found_mesh, signer_of, ticket_of
from tests.mesh.node.snapshots import bootstrap_home
from tests.waiting import until
from tests.worst.homes import LOOPBACK, write

pytestmark = pytest.mark.full


CLOSED_EARLY = "kex_exchange_identification: Connection closed by remote host"
RELAY = "ssh://relay.test"


@pytest.fixture(autouse=True)
def host(tmp_path, monkeypatch):
    """Return the fake SSH host's folder. The fake is the only program on the PATH."""
    folder = tmp_path / "host"
    folder.mkdir()
    (folder / "calls").touch()
    script = Path(__file__).with_name("fake_ssh.py")
    (folder / "ssh").write_text(f'#!/bin/sh\nexec {sys.executable} -IS {script} "$@"\n')
    (folder / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setenv("FAKE_SSH", str(folder))
    return folder


@asynccontextmanager
async def up(home, *relays, listen=(), peers=(), command=""):
    async with (
        open_routes(relays, peers, command) as routes,
        open_node(home, listen=listen, peers=peers, mdns=False, routes=routes) as node,
    ):
        await until(
            lambda: "still connecting" not in str(node.status()["tunnels"]), "logins", within_s=30
        )
        yield node


async def invited(node, path):
    """Return a home whose ticket has the addresses that *node* advertises."""
    ticket = evolve(decode_ticket(await ticket_of(node)), addresses=node.advertised)
    prepare_join(path, ticket.encode(), path.name, wall_ms())
    return path


def routes_of(node):
    return [peer["route"] for peer in node.status()["peers"] if peer["state"] == "connected"]


def errors_of(node):
    return " ".join(dial["last_error"] for dial in node.status()["dials"])


def calls(host):
    return (host / "calls").read_text().splitlines()


async def test_nodes_that_accept_nothing_sync_with_one_login_each(tmp_path, host, monkeypatch):
    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    async with up(found_mesh(tmp_path / "a"), "ssh://ann@alias") as a:
        assert a.advertised == (("ssh://ann@relay.test", ssh.relay_port(a.node_key)),)
        await write(a, "hello")
        home = await invited(a, tmp_path / "b")
        async with open_routes(["ssh://ben@RELAY.test:2222"]) as routes:
            assert await bootstrap_home(home, routes=routes)
            async with open_node(home, listen=(), mdns=False, routes=routes) as b:
                await converge(a, b)
                await until(
                    lambda: routes_of(b) == ["ssh://ben@RELAY.test:2222"], "b's route", within_s=30
                )
    logins = [call.split() for call in calls(host) if call.startswith("-N")]
    assert [" ".join(login).rpartition("=none ")[2] for login in logins] == [
        "-l ann -- alias",
        "-l ben -p 2222 -- RELAY.test",
    ]
    assert not any(Path(login[3]).parent.exists() for login in logins)


@pytest.mark.parametrize(
    ("address", "error"),
    [
        ("ssh://other.test", "needs --relay ssh://other.test"),
        ("ssh://-oProxyCommand=id", "not a valid SSH host"),
        ("ssh://$(id)@relay.test", "not a valid SSH host"),
        ("127.0.0.1", "Connection refused"),
    ],
)
async def test_address_from_a_ticket_or_peer_starts_no_program(tmp_path, host, address, error):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        async with up(found_mesh(tmp_path / "a"), RELAY, command="ssh %p") as node:
            before = calls(host)
            await node.find((address, closed.getsockname()[1]), "ticket")
            await until(lambda: error in errors_of(node), error, within_s=30)
            assert calls(host) == before


@pytest.mark.full
async def test_direct_connection_replaces_the_tunnel_once_it_works(tmp_path, monkeypatch):
    dial, is_open = tcp.dial, False

    async def firewalled(address):
        if not is_open:
            raise tcp.DialError("no answer")
        return await dial(address)

    monkeypatch.setattr(tcp, "dial", firewalled)
    monkeypatch.setattr(tunnels, "DIRECT_RETRY_S", 0.2)
    async with up(found_mesh(tmp_path / "a"), RELAY, listen=LOOPBACK) as a:
        home = await invited(a, tmp_path / "b")
        async with up(home, RELAY) as b:
            await until(lambda: routes_of(a) == routes_of(b) == [RELAY], "a tunnel", within_s=30)
            # Only the rule under test is left to dial the direct address.
            b._parts.driver.engine.membership.targets.pop(a.listen_addresses[0], None)
            is_open = True
            await until(
                lambda: routes_of(a) == routes_of(b) == ["direct"], "a direct link", within_s=30
            )
            await write(b, "hello")
            await converge(a, b)


@pytest.mark.full
async def test_port_held_by_a_dead_login_is_passed_over_and_regained(tmp_path, host, monkeypatch):
    monkeypatch.setattr(ssh, "REVIEW_S", 0.2)
    home = found_mesh(tmp_path / "a")
    port = ssh.relay_port(signer_of(home).public)
    with socket.socket(socket.AF_UNIX) as dead:
        with chdir(host):
            dead.bind(str(port))
        dead.listen()
        async with up(home, RELAY) as a:
            assert a.status()["tunnels"][0]["port"] == port + 1
            async with up(await invited(a, tmp_path / "b"), RELAY) as b:
                await converge(a, b)
            (host / str(port)).unlink()
            await until(
                lambda: a.status()["tunnels"][0]["port"] == port, "its own port", within_s=30
            )
            assert not (host / str(port + 1)).exists()


@pytest.mark.parametrize(
    ("error", "logins"),
    # The texts are those of OpenSSH 9.2.
    [
        ("Connection timed out", 2),
        (f"{CLOSED_EARLY}\nConnection closed by 10.0.0.1 port 22", 2),
        ("Permission denied (publickey).", 1),
        ("Received disconnect from 10.0.0.1 port 22:2: Too many authentication failures", 1),
        ("Connection closed by 10.0.0.1 port 22", 1),
        (f"Permission denied (publickey).\n{CLOSED_EARLY}\nConnection closed by UNKNOWN", 1),
    ],
)
async def test_failed_login_is_reported_and_retried_unless_rejected(
    tmp_path, host, monkeypatch, error, logins
):
    monkeypatch.setattr(ssh, "RETRY_S_MAX", 0.05)
    (host / "refuse").write_text(f"\x1b[2J{error}")
    async with up(found_mesh(tmp_path / "a"), RELAY) as node:
        assert node.status()["tunnels"][0]["problem"] == " ".join(f"?[2J{error}".split("\n")[-2:])
        (host / "refuse").unlink()
        if logins > 1:
            await until(lambda: not node.status()["tunnels"][0]["problem"], "a login", within_s=30)
        else:
            await trio.sleep(0.5)
            assert sum(call.startswith("-N") for call in calls(host)) == 1


@pytest.mark.parametrize("is_known", [True, False])
async def test_login_stays_in_the_foreground_if_ssh_could_fork(tmp_path, host, is_known):
    (host / "config").write_text("forkafterauthentication yes" if is_known else "")
    async with up(found_mesh(tmp_path / "a"), RELAY):
        (login,) = (call for call in calls(host) if call.startswith("-N"))
    assert "ControlPersist=no" in login
    assert ("ForkAfterAuthentication=no" in login) == is_known


async def test_missing_ssh_is_reported(tmp_path, host):
    (host / "ssh").unlink()
    async with up(found_mesh(tmp_path / "a"), RELAY) as node:
        assert "`ssh` is not installed" in node.status()["tunnels"][0]["problem"]


@pytest.mark.parametrize("program", ["ssh", "absent"])
async def test_dial_command_reaches_a_named_peer(tmp_path, host, monkeypatch, program):
    async def unreachable(_address):
        raise tcp.DialError("no answer")

    monkeypatch.setattr(tcp, "dial", unreachable)
    async with up(found_mesh(tmp_path / "a"), listen=LOOPBACK) as a:
        port = a.listen_addresses[0][1]
        home, command = await invited(a, tmp_path / "b"), f"{program} '100%% %h' %p"
        async with up(home, peers=[("inside.test", port)], command=command) as b:
            if program == "absent":
                await until(lambda: "cannot run absent" in errors_of(b), "an error", within_s=30)
                return
            await until(lambda: routes_of(b) == ["dial_command"], "a link", within_s=30)
            await converge(a, b)
    assert set(calls(host)) == {f"100% inside.test {port}"}


async def test_relay_address_is_among_those_that_peers_keep():
    direct = [(f"192.0.2.{number}", 7340) for number in range(12)]
    async with open_routes([RELAY]) as routes:
        addresses = tunnels.with_relays(direct, routes, bytes(32))
    assert addresses == (*direct[:7], (RELAY, 20_000))
