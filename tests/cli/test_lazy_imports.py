"""Python may be told to import every module lazily."""

import json
import urllib.request

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.new_interpreter]


def test_nodes_start_join_and_serve_with_lazy_imports(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", "all")
    first, second = Machine(tmp_path / "first"), Machine(tmp_path / "second")
    try:
        first.ok("init")
        [address] = first.ok("up", *LOOPBACK_ONLY, "--http", "127.0.0.1:0")["http"]
        second.ok("join", first.ok("invite")["ticket"], *LOOPBACK_ONLY)
        task = second.ok("create", "Count")["id"]
        assert second.run("work", "--until-empty", "--", "echo", "7").returncode == 0
        second.ok("sync", "--wait")
        token = first.ok("token", "create", "--name", "reader")["token"]
        request = urllib.request.Request(
            f"http://{address}/v1/op/show",
            json.dumps({"node": task}).encode(),
            {"Authorization": f"Bearer {token}"},
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            assert json.load(response)["data"]["stage"] == "done"
        for machine in first, second:
            assert '"error"' not in (machine.home / "node.log").read_text()
    finally:
        first.end()
        second.end()
