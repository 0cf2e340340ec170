"""`mesh revoke`, as seen by the revoker and by the revoked member."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.waiting import wait_until


@pytest.fixture
def two(machine: Callable[[str], Machine]) -> tuple[Machine, Machine]:
    """Anna, the founder, and Carl, a member."""
    anna, carl = machine("anna"), machine("carl")
    anna.ok("init", "--name", "acme", "--node-name", "anna")
    anna.ok("up", *LOOPBACK_ONLY)
    ticket = anna.ok("invite")["ticket"]
    carl.ok("join", "--name", "carl", *LOOPBACK_ONLY, stdin=ticket, MESH_TICKET=ticket)
    return anna, carl


@pytest.mark.full
def test_one_command_revokes_a_node(two: tuple[Machine, Machine]) -> None:
    anna, carl = two
    node = carl.ok("create", "Before")["id"]
    carl.wait_for_sync()
    assert "pass --yes" in anna.fails(2, "revoke", "carl")["hint"]
    shown = anna.ok("revoke", "Carl", "--dry-run")
    assert (shown["done"], shown["entries"]) == (False, 0)
    assert [item["name"] for item in shown["out"]] == ["carl"]
    run = anna.run("revoke", "carl", "--yes", "--reason", "stolen laptop")
    assert (run.returncode, run.stdout[:14]) == (0, "✓ revoked carl")
    wait_until(lambda: carl.ok("status")["revoked"], within_s=20)
    error = carl.fails(6, "create", "After")
    assert "read and write access" in error["message"] and "stolen laptop" in error["message"]
    status = carl.run("status").stdout
    assert "stolen laptop" in status and "mesh doctor --repair --ticket" in status
    assert "revoked  carl" in anna.run("status").stdout
    assert [item["id"] for item in anna.ok("list")] == [node]
    assert "read and write access" in anna.fails(5, "revoke", "carl", "--yes")["message"]


def test_invalidated_writes_stay_in_the_history(two: tuple[Machine, Machine]) -> None:
    anna, carl = two
    node = anna.ok("create", "Plan")["id"]
    carl.wait_for_sync()
    anna.wait_for_sync()
    carl.ok("update", node, "--set", "title=Defaced")
    carl.wait_for_sync()
    result = anna.ok("revoke", "carl", "--since", "1h", "--reason", "not Carl", "--yes")
    assert result["done"] and result["entries"] and len(result["revocations"]) == 1
    assert node in [item["id"] for item in result["named"]]
    assert anna.ok("show", node)["title"] == "Plan"
    (row,) = [row for row in anna.ok("history", node) if row["value"] == "Defaced"]
    assert not row["counts"] and row["reason"].endswith(": not Carl")


def test_only_a_named_session_can_be_revoked_individually(running: Machine) -> None:
    running.ok("create", "Task")
    running.ok("ready", "--claim", "--session", "coder")
    assert running.ok("revoke", "coder", "--yes")["what"] == "agent"
    assert (
        "revoked write access"
        in running.fails(6, "create", "More", "--session", "coder")["message"]
    )
    running.ok("create", "By another", "--session", "painter")
    running.ok("create", "By the node")


@pytest.mark.parametrize(("whom", "code"), [("nobody", 3), ("wnjoinabc", 2)])
def test_unknown_member_cannot_be_revoked(founded: Machine, whom: str, code: int) -> None:
    founded.fails(code, "revoke", whom, "--yes")


@pytest.mark.full
def test_adopt_restores_honest_writes(two: tuple[Machine, Machine]) -> None:
    anna, carl = two
    plan, other = (anna.ok("create", title)["id"] for title in ("Plan", "Other"))
    carl.wait_for_sync()
    for node in (plan, other):
        carl.ok("update", node, "--set", "title=By Carl")
    carl.wait_for_sync()
    assert anna.fails(5, "adopt", "carl", "--yes")["hint"]
    anna.ok("revoke", "carl", "--since", "1h", "--yes")
    assert "pass --yes" in anna.fails(2, "adopt", "carl")["hint"]
    result = anna.ok("adopt", "carl", "--on", plan, "--yes")
    assert result["done"] and [item["id"] for item in result["named"]] == [plan]
    assert anna.ok("show", plan)["title"] == "By Carl"
    assert anna.ok("show", other)["title"] == "Other"
    (row,) = [row for row in anna.ok("history", plan) if row["value"] == "By Carl"]
    assert row["counts"] and row["by"].startswith("carl")
    carl.fails(6, "create", "Still out")


def test_leaving_keeps_the_work_in_the_mesh_and_removes_the_key(
    two: tuple[Machine, Machine],
) -> None:
    anna, carl = two
    node = carl.ok("create", "Mine")["id"]
    assert "pass --yes" in carl.fails(2, "leave")["hint"]
    carl.ok("search", "anything")
    shown = carl.run("leave", "--yes")
    assert (shown.returncode, shown.stdout) == (0, "✓ carl has left acme\n")
    assert "1 member keeps what was written here" in shown.stderr
    assert not (carl.home / "identity.key").exists() and not list(carl.home.glob("*.db*"))
    assert [item["id"] for item in anna.ok("list", "--kind", "task")] == [node]
    deadline_s = time.monotonic() + 20
    while anna.ok("peers") and time.monotonic() < deadline_s:
        time.sleep(0.1)
    assert anna.ok("peers") == []
    carl.fails(3, "status")


def test_audit_shows_the_chain_and_its_file_verifies_standalone(running: Machine) -> None:
    running.ok("create", "Plan")
    file = running.home.parent / "audit.json"
    run = running.run("audit", "acme", "--export", "audit.json", cwd=file.parent)
    assert run.returncode == 0 and "[founder]" in run.stdout and "Plan" in run.stdout, run
    program = ROOT / "tools" / "verify_audit.py"
    checked = subprocess.run(
        [sys.executable, program, file], capture_output=True, text=True, check=False
    )
    assert checked.returncode == 0 and checked.stdout.startswith("✓ "), checked


def test_grant_for_one_task_is_revoked_individually(two: tuple[Machine, Machine]) -> None:
    anna, carl = two
    task = anna.ok("create", "Offer")["id"]
    anna.ok("grant", "carl", task)
    assert "--on" in anna.fails(5, "revoke", "carl", "--on", "/acme", "--yes")["hint"]
    result = anna.ok("revoke", "carl", "--on", task, "--yes")
    assert (result["out"], result["on"]["title"], len(result["revocations"])) == ([], "Offer", 1)
    anna.wait_for_sync()
    assert anna.ok("status")["revocations"] == []
    carl.ok("create", "Still in")
