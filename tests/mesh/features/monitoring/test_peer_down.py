"""Peers report an unreachable node once."""

from __future__ import annotations

import os
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
import trio
from attrs import evolve

from mesh.features.monitoring import monitor, peer_down
from mesh.features.monitoring.alerts import Problem
from mesh.features.monitoring.checks import CHECKS
from mesh.gossip.targets import PeerView
from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import prepare_join
from mesh.testing import Cluster
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.store import STATUS
from tests.mesh.features.members import mesh_of
from tests.mesh.node.nodes import LOOPBACK, founded, ticket_from
from tests.waiting import until


@pytest.fixture
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the one-minute timeouts to a second, and treat a clean stop as a crash."""
    monkeypatch.setattr(peer_down, "DOWN_S", 1.0)
    monkeypatch.setattr(peer_down, "RANK_DELAY_S", 1.5)
    monkeypatch.setattr(peer_down, "_SHUTDOWN_REASON", "never sent")
    monkeypatch.setattr(monitor, "CHECKS", (evolve(CHECKS[-1], every_s=0.1),))


def _count_logged(node: Node, event: str) -> int:
    return node.home.log_path.read_text().count(f'"{event}"')


@pytest.mark.full
@pytest.mark.usefixtures("_short_timeouts")
async def test_one_peer_reports_the_outage_and_the_recovery(tmp_path: Path) -> None:
    options: dict[str, Any] = {"listen": LOOPBACK, "mdns": False, "beat_s": 0.2}
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(open_node(founded(tmp_path / "a"), **options))
        for name in "bc":
            prepare_join(tmp_path / name, (await ticket_from(first)).encode(), name, wall_ms())
        second = await stack.enter_async_context(open_node(tmp_path / "b", **options))
        others = (first, second)

        async def until_logged(event: str) -> None:
            await until(lambda: any(_count_logged(node, event) for node in others))

        async with trio.open_nursery() as nursery:
            for node in others:
                nursery.start_soon(monitor.run_monitor, node, dict)
            async with open_node(tmp_path / "c", **options) as third:
                key = third.node_key
                with trio.fail_after(60):
                    while not all(node.beats.last_beat(key) for node in others):  # noqa: ASYNC110
                        await trio.sleep(0.05)
            await until_logged("alert.raised")
            # Long enough for the second peer's delay to pass.
            await trio.sleep(2.5)
            assert sum(_count_logged(node, "alert.raised") for node in others) == 1
            assert _count_logged(first, "alert.over") + _count_logged(second, "alert.over") == 0
            async with open_node(tmp_path / "c", **options):
                await until_logged("alert.over")
            nursery.cancel_scope.cancel()


async def test_no_member_is_called_down_while_the_relay_is(tmp_path: Path, monkeypatch) -> None:
    row = {"host": "http://relay", "problem": "refused", "remedy": "fix it", "needs_restart": True}
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as node:
        alone = peer_down._silence_of(node, node.node_key, "ben")
        assert (
            "is offline: it reaches no other" in alone.found and "mesh forget" not in alone.remedy
        )
        with monkeypatch.context() as linked:
            linked.setitem(node.beats.links, 1, node.node_key)
            assert "mesh forget" in peer_down._silence_of(node, node.node_key, "ben").remedy
        monkeypatch.setattr(Node, "tunnel_rows", lambda _: [row])
        problem = peer_down._silence_of(node, node.node_key, "ben")
        assert "may be working: cannot use the relay http://relay: refused" in problem.found
        assert problem.remedy == "fix it, then: mesh down; mesh up"


@pytest.mark.full
async def test_alert_clears_after_the_reporting_node_restarts(tmp_path: Path) -> None:
    options: dict[str, Any] = {"listen": LOOPBACK, "mdns": False, "beat_s": 0.2}
    async with open_node(founded(tmp_path / "a"), **options) as first:
        prepare_join(tmp_path / "b", (await ticket_from(first)).encode(), "b", wall_ms())
        async with open_node(tmp_path / "b", **options) as second:
            problem = Problem(second.node_key.hex(), "b is down", "look at it")
            writes = peer_down.alert_writes(
                first.replica, problem, severity="high", nonce=os.urandom(16)
            )
            await first.submit(writes)
            (alert,) = peer_down._alerts(first.replica, problem.subject)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(monitor.run_monitor, first, dict)
                with trio.fail_after(60):
                    while read_fields(first.replica, alert).register(*STATUS) != "over":  # noqa: ASYNC110
                        await trio.sleep(0.05)
                nursery.cancel_scope.cancel()


async def test_alert_about_an_unknown_member_clears(tmp_path: Path) -> None:
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as node:
        # The node itself is a member that is not among its peers.
        problem = Problem(node.node_key.hex(), "it is down", "look at it")
        await node.submit(
            peer_down.alert_writes(node.replica, problem, severity="high", nonce=b"x" * 16)
        )
        await node.submit(writes := peer_down.stale_alert_writes(node))
        assert len(writes) == 1 and peer_down.stale_alert_writes(node) == []


def test_a_machine_that_answers_with_a_new_key_is_not_down() -> None:
    old = PeerView(b"a", "ben", (("192.0.2.1", 7340),), "waiting", None, 5, "", 0)
    new = evolve(old, node=b"b", state="connected")
    assert peer_down.has_new_key(old, [old, new])
    assert not peer_down.has_new_key(old, [old, evolve(new, state="waiting")])
    assert not peer_down.has_new_key(old, [old, evolve(new, addresses=(("192.0.2.2", 7340),))])


async def test_a_clean_stop_is_no_outage_after_dialling_it_has_failed(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        node = (await mesh.join("ben")).node
        await mesh.close("anna")
        await until(lambda: any(it.parting not in {"", it.last_error} for it in node.known_peers()))
        monkeypatch.setattr(
            type(node.beats), "last_heard_s", lambda _, key, __: 600 * (key != node.node_key)
        )
        assert not list(peer_down.down_peers(node))
        monkeypatch.setattr(peer_down, "_SHUTDOWN_REASON", "never sent")
        assert list(peer_down.down_peers(node))


@pytest.mark.full
def test_a_split_is_told_from_a_machine_that_is_down() -> None:
    regions = {"paris": "eu", "rome": "eu", "ohio": "us", "utah": "us"}
    with Cluster(regions, virtual=True) as cluster, cluster.connect("paris") as paris:

        def report() -> str:
            cluster.sleep("3m")
            return str(paris.ask("health"))

        cluster.sleep("30s")
        cluster.unlink("ohio", ["paris", "rome", "utah"])
        assert "is down: its heartbeats" in report()
        cluster.unlink("utah", ["paris", "rome"])
        assert report().count("its whole region us is silent") >= 2
