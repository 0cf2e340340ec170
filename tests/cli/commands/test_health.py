"""Metrics and health checks of a running node, for users and monitoring systems."""

from __future__ import annotations

import json
import os
import signal
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from mesh.observe.processes import identity, is_running
from tests.cli.commands.probes import probe
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_port
from tests.waiting import wait_until


def test_prometheus_metrics_match_stats(founded: Machine) -> None:
    parser = pytest.importorskip("prometheus_client.parser")
    founded.fails(2, "config", "set", "metrics", "0.0.0.0:9464")
    port = free_port()
    founded.ok("config", "set", "metrics", f"127.0.0.1:{port}")
    founded.ok("up", *LOOPBACK_ONLY)
    task = founded.ok("create", "Write, = it\\", "--set", "labels=x")["id"]
    founded.ok("--session", "ada", "done", task)
    data = founded.ok("stats")
    assert (data["node"]["writing"], data["storage"]["failures"]) == (True, 0)
    assert data["disk"]["by"]["entries"] > 0 < data["disk"]["free_bytes"]
    assert [(row["name"], row["completed"]) for row in data["agents"]] == [("ada at acme", 1)]
    families = {
        row.name: row for row in parser.text_string_to_metric_families(probe(port, "/metrics"))
    }
    assert families["mesh_worknodes"].samples[0].value == data["mesh"]["worknodes"]
    took = {
        sample.labels["name"]: sample.value
        for sample in families["mesh_operation_seconds"].samples
        if sample.name.endswith("_count")
    }
    assert took["create"] == took["done"] == 1
    # DNS rebinding: a web page whose host name points here gets nothing.
    with pytest.raises(urllib.error.HTTPError, match="400"):
        probe(port, "/metrics", host="evil.example")
    assert json.loads(probe(port, "/health"))["healthy"]
    assert founded.run("stats", "--format", "prometheus").stdout.startswith("# HELP mesh_node_info")
    first, *_, last = founded.run("stats", "--format", "influx").stdout.splitlines()
    assert first.startswith("mesh,node=acme uptime_seconds=") and "agent=ada\\ at\\ acme" in last


@pytest.mark.full
def test_alert_recipient_is_notified_with_a_hint(founded: Machine, tmp_path: Path) -> None:
    file = tmp_path / "alerts"
    founded.ok("up", *LOOPBACK_ONLY)
    founded.fails(2, "config", "set", "alerts", "somebody")
    founded.ok("config", "set", "alerts", f"file:{file}")
    founded.ok("config", "set", "programs", "false")
    founded.ok("spawn", "--name", "builder", "--restart", "never", "--", "false")
    wait_until(lambda: file.exists() and file.read_text().endswith("\n"))
    (line,) = file.read_text().splitlines()
    alert = json.loads(line)
    assert (alert["check"], alert["severity"], alert["state"]) == ("processes", "high", "raised")
    assert alert["found"] == "the process builder has failed with exit code 1"
    assert "mesh restart builder" in alert["remedy"]
    # The check is not critical, so the node is healthy.
    run = founded.run("health")
    assert run.returncode == 0 and "BAD  processes" in run.stdout


def test_health_fails_for_a_killed_node_until_it_is_stopped(founded: Machine) -> None:
    founded.ok("up", *LOOPBACK_ONLY)
    process = identity(int((founded.home / "node.lock").read_text()))
    os.kill(process.pid, signal.SIGKILL)
    wait_until(lambda: not is_running(process))
    run = founded.run("health")
    assert run.returncode == 1 and "BAD  node" in run.stdout and "mesh up" in run.stdout
    founded.ok("down")
    assert founded.run("health").returncode == 0
