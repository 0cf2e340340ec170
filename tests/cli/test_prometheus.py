"""Debian's Prometheus scrapes the metrics of a node."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from tests.cli.commands.probes import probe
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_port

if shutil.which("prometheus") is None:
    pytest.skip(
        "prometheus is missing (Debian: apt-get install prometheus)", allow_module_level=True
    )

_CONFIG = """
global: {{scrape_interval: 1s}}
scrape_configs:
  - job_name: mesh
    static_configs: [{{targets: ["127.0.0.1:{port}"]}}]
"""


def _query(port: int, query: str) -> dict[str, float]:
    """Run a Prometheus query, and return the value of each series by name."""
    path = f"/api/v1/query?{urllib.parse.urlencode({'query': query})}"
    try:
        found: Any = json.loads(probe(port, path))["data"]["result"]
    except OSError:
        return {}
    return {series["metric"]["__name__"]: float(series["value"][1]) for series in found}


def test_prometheus_scrapes_node_metrics(founded: Machine, tmp_path: Path) -> None:
    node_port, port = free_port(), free_port()
    founded.ok("config", "set", "metrics", f"127.0.0.1:{node_port}")
    founded.ok("up", *LOOPBACK_ONLY)
    founded.ok("create", "One")
    lines = probe(node_port, "/metrics")
    checked = subprocess.run(
        ["promtool", "check", "metrics"], input=lines, capture_output=True, text=True, check=False
    )
    assert checked.returncode == 0, checked
    config = tmp_path / "prometheus.yml"
    config.write_text(_CONFIG.format(port=node_port))
    exported = {line.split("{")[0].split(" ")[0] for line in lines.splitlines() if line[0] != "#"}
    program = [
        "prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={tmp_path / 'data'}",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with subprocess.Popen(program, stderr=subprocess.DEVNULL) as server:
        try:
            deadline_s = time.monotonic() + 60
            while not (found := _query(port, '{job="mesh"}')).get("mesh_worknodes"):
                assert time.monotonic() < deadline_s, found
                time.sleep(0.2)
        finally:
            server.terminate()
    assert found["up"] == 1 and found["mesh_worknodes"] == founded.ok("stats")["mesh"]["worknodes"]
    assert exported <= found.keys()
