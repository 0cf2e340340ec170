"""Gate checks on a small project: failed gates are reported and passed ones attested."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.core.errors import Unavailable
from mesh.observe.masking import HIDDEN
from mesh.observe.processes import inspect_process
from mesh.worker.code_metrics import functions_of, read_lcov
from mesh.worker.gates import run_gates
from tests.cli.commands.repositories import Git, git, repository
from tests.cli.machine import Machine

pytestmark = pytest.mark.full


__all__ = ["git", "repository"]

SHOP = '''
def total(prices):
    """What all of it costs."""
    return sum(prices)


def discount(price):
    """A tenth less."""
    return price * 0.9
'''
TEST = "import shop\nassert shop.total([1, 2]) == 3\n"
#: Runs the tests and writes an lcov report.
MEASURE = f"""#!/bin/sh
{sys.executable} -m coverage run --data-file=.data --include=shop.py test.py &&
{sys.executable} -m coverage lcov -q --data-file=.data -o covered.lcov
"""


@pytest.mark.full
def test_uncovered_function_is_rejected_by_name_and_the_fix_completes(
    running: Machine, repository: Path, git: Git
) -> None:
    running.ok("gate", "add", "tests", "--run", "./measure")
    covered = ("--coverage", "95", "--report", "covered.lcov")
    running.ok(
        "gate", "add", "code", *covered, "--complexity", "8", "--lines", "60", "--documented"
    )
    task = running.ok("create", "Build the shop")["short"]
    running.ok("--session", "ada", "claim", task)
    for name, text in {"shop.py": SHOP, "test.py": TEST, "measure": MEASURE}.items():
        (repository / name).write_text(text)
    (repository / "measure").chmod(0o755)
    (repository / ".gitignore").write_text("__pycache__\n.data\n")

    def deliver(message: str) -> str:
        git("add", "-A")
        assert git("commit", "-m", message).returncode == 0
        result = running.ok("--session", "ada", "done", task, "--result", message, cwd=repository)
        assert result["status"] == "pending", "it is delivered, and not completed"
        assert running.ok("ready", "--skills", "code") == [], "it waits for the one who checks"
        return str(result["checked_by"]["id"])

    check = deliver("the shop")
    # Uncommitted changes are not part of the delivered commit.
    (repository / "test.py").write_text(f"{TEST}assert shop.discount(10) == 9\n")
    found = running.ok("--session", "val", "gate", "check", check, cwd=repository)
    assert found["findings"] == [
        "code: discount (shop.py:7) is not covered: no test runs it",
        "code: shop.py: 75 % of the lines are covered; the minimum is 95 %",
    ]
    running.ok("--session", "val", "done", check)
    view = running.ok("show", task)
    assert view["status"] == "pending" and view["stage"] in {"waiting", "ready"}, "it is retried"
    assert "discount (shop.py:7) is not covered" in view["fields"]["comments"][-1]["text"]

    running.ok("--session", "ada", "claim", task)
    check = deliver("the shop, tested")
    assert running.ok("--session", "val", "gate", "check", check, cwd=repository)["findings"] == []
    view = running.ok("show", task)
    assert view["status"] == "completed"
    assert view["result"]["text"] == "the shop, tested"
    assert running.ok("gate", "list")["unattested"] == []
    assert "mesh-check" not in git("worktree", "list").stdout


def test_worker_can_run_the_gates_before_delivering(running: Machine, repository: Path) -> None:
    running.ok("gate", "add", "lint", "--run", "./check", "--where", "labels = code")
    task = running.ok("create", "x", "--set", "labels=code")["short"]
    other = running.ok("create", "y")["short"]
    assert running.run("gate", "check", task, cwd=repository).returncode == 0
    (repository / "broken").write_text("error: no ink\n")
    run = running.run("--json", "gate", "check", task, cwd=repository)
    assert run.returncode == 5
    assert json.loads(run.stdout)["data"]["findings"] == [
        "lint: `./check` failed (3): error: no ink"
    ]
    assert running.ok("done", other)["status"] == "completed", "it has no gate"
    assert running.run("done", task).returncode == 5, "it was never claimed"


def test_work_without_git_is_checked_in_place(tmp_path: Path) -> None:
    gates = [{"name": "here", "run": "test -e marker"}]
    assert run_gates(tmp_path, None, gates, []) == ["here: `test -e marker` failed (1): "]
    (tmp_path / "marker").touch()
    assert run_gates(tmp_path, None, gates, []) == []


def test_a_gate_masks_secrets_and_ends_what_it_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DEPLOY_TOKEN", "made-up-value-123456")
    script = "sh -c 'sleep 600 & echo $! > pid; echo with $DEPLOY_TOKEN; exit 1'"
    (finding,) = run_gates(tmp_path, None, [{"name": "t", "run": script}], [])
    assert finding.endswith(f"with {HIDDEN}")
    helper = inspect_process(int((tmp_path / "pid").read_text()))
    assert helper is None or helper.is_over


def test_a_gate_runs_in_a_prepared_worktree_under_the_time_limit(
    repository: Path, git: Git
) -> None:
    git("add", "-A")
    git("commit", "-m", "base")
    (repository / "breaks-setup").touch()
    git("add", "-A")
    git("commit", "-m", "bad")
    bad, good = git("rev-parse", "HEAD", "HEAD~").stdout.split()
    git("checkout", good)
    git("config", "mesh.setup", "test ! -e breaks-setup && touch installed")
    gates = [{"name": "t", "run": "test -e installed"}]
    assert run_gates(repository, good, gates, []) == []
    assert run_gates(repository, bad, gates, [])[0].startswith("set-up: ")
    git("config", "mesh.setup", "false")
    with pytest.raises(Unavailable):
        run_gates(repository, good, gates, [])
    git("config", "mesh.checkTimeout", "1")
    assert run_gates(repository, None, [{"name": "t", "run": "sleep 600"}], []) == [
        "t: `sleep 600` timed out: "
    ]
    assert git("worktree", "list").stdout.count("\n") == 1


C = """
/* Adds. */
int add(int a, int b) { return a + b; }

int choose(int a) {
  if (a == 1 && a) return 1;
  if (a == 2 || a) return 2;
  return 3;
}
"""


def test_other_languages_are_measured_alike(tmp_path: Path) -> None:
    (tmp_path / "a.c").write_text(C)
    (tmp_path / "notes.txt").write_text("if if if")
    (tmp_path.parent / "secret.c").write_text(C)
    files = ["a.c", "notes.txt", "gone.c", "../secret.c", str(tmp_path.parent / "secret.c")]
    assert [item.name for item in functions_of(tmp_path, files)] == ["add", "choose"]
    gate = {"name": "c", "complexity": 3, "lines": 3, "documented": True}
    assert run_gates(tmp_path, None, [gate], files) == [
        "c: choose (a.c:5) has a complexity of 5; the limit is 3",
        "c: choose (a.c:5) has 5 lines; the limit is 3",
        "c: choose (a.c:5) is not documented",
    ]
    (tmp_path / "x.info").write_text(f"SF:{tmp_path}/a.c\nDA:3,2\nDA:6,0\nDA:9,0\nend_of_record\n")
    found = run_gates(tmp_path, None, [{"name": "c", "coverage": 95, "report": "x.info"}], files)
    assert found == [
        "c: choose (a.c:5) is not covered: no test runs it",
        "c: a.c: 33 % of the lines are covered; the minimum is 95 %",
    ]
    assert (
        "no coverage report"
        in run_gates(tmp_path, None, [{"name": "c", "coverage": 95, "report": "y"}], files)[0]
    )


@pytest.mark.parametrize("text", ["", "DA:1", "SF:\nDA:x,y\n", "SF:a\nDA:1,2,hash\nDA:1,1\n"])
def test_malformed_report_does_not_crash(text: str, tmp_path: Path) -> None:
    assert sum(sum(lines.values()) for lines in read_lcov(text, tmp_path).values()) in {0, 3}


def test_a_role_names_the_model_of_its_workers(running: Machine) -> None:
    running.ok("role", "validation", "--model", "opus 9")
    running.ok("create", "x")
    arguments = ("work", "--until-empty", "--role", "validation", "--", "sh", "-c")
    assert running.run(*arguments, 'echo "$MESH_ROLE on $MESH_MODEL"').returncode == 0
    (task,) = running.ok("list", "--kind", "task")
    assert running.ok("show", task["id"])["result"]["text"] == "validation on opus 9"
    agents = [item["fields"] for item in running.ok("list", "--kind", "agent")]
    assert ("validation", "opus 9") in {(item.get("role"), item.get("model")) for item in agents}
    assert running.run("work", "--role", "boss", "--", "true").returncode == 2


def test_worker_requests_a_check_of_its_work(running: Machine, repository: Path) -> None:
    running.ok("gate", "add", "lint", "--run", "./check")
    running.ok("create", "x", "--set", "skills=code")
    result = running.run("work", "--until-empty", "--skills", "code", "--", "true", cwd=repository)
    assert "delivered" in result.stdout and "done" not in result.stdout
    arguments = ("work", "--until-empty", "--skills", "validate", "--")
    mesh = [sys.executable, "-m", "cli", "--home", str(running.home), "gate", "check"]
    checked = running.run(*arguments, *mesh, cwd=repository)
    assert "✓ done" in checked.stdout, checked
    (task,) = running.ok("list", "--where", "title = x")
    assert task["status"] == "completed"


def test_missing_commit_is_checked_later(running: Machine, repository: Path, git: Git) -> None:
    running.ok("gate", "add", "lint", "--run", "./check")
    git("add", "-A")
    git("commit", "-m", "x")
    task = running.ok("create", "x")["short"]
    running.ok("claim", task, "--session", "ada")
    check = running.ok("done", task, "--session", "ada", cwd=repository)["checked_by"]["id"]
    other = repository.parent / "other"
    subprocess.run(["git", "init", "-q", str(other)], check=True)
    run = running.run("gate", "check", check, cwd=other)
    assert run.returncode == 7 and "is not in this clone yet" in run.stderr
    assert running.run("gate", "check", cwd=other, MESH_TASK_ID=check).returncode == 75
    assert running.run("gate", "check", cwd=repository, MESH_TASK_ID=check).returncode == 0
    assert running.ok("show", task)["status"] == "completed"
