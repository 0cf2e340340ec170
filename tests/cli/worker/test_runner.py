"""`mesh work`: any command becomes a worker."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cli.worker.worktree import branch_of
from tests.cli.machine import ROOT, Machine


@contextmanager
def worker(machine: Machine, *words: str) -> Iterator[subprocess.Popen[str]]:
    """`mesh work` in the background."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
    with subprocess.Popen(
        [sys.executable, "-m", "cli", "--home", str(machine.home), "work", *words],
        stdout=subprocess.PIPE,
        text=True,
        env=environment | {"PYTHONPATH": str(ROOT)},
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for(machine: Machine, title: str, status: str) -> None:
    until = time.monotonic() + 15
    while machine.ok("show", f"/acme/{title}")["status"] != status:
        assert time.monotonic() < until, f"{title} is not {status}"
        time.sleep(0.1)


def test_each_task_is_done_once_with_its_output_as_the_result(running: Machine) -> None:
    for number in range(4):
        running.ok("create", f"job {number}")
    script = 'cat > "$OUT/$MESH_TASK_SHORT"; echo "40% so far"; echo "made $MESH_TASK_TITLE"'
    out = running.home.parent / "out"
    out.mkdir()
    done = running.run(
        "work", "--jobs", "2", "--until-empty", "--", "sh", "-c", script, OUT=str(out)
    )
    assert done.returncode == 0, done
    assert done.stdout.count("✓ done") == 4
    given = [json.loads(path.read_text()) for path in out.iterdir()]
    assert sorted(task["title"] for task in given) == [f"job {n}" for n in range(4)]
    for task in given:
        shown = running.ok("show", task["id"])
        assert shown["status"] == "completed" and shown["alternates"] == []
        assert shown["fields"]["progress"] == 40
        body = running.ok("show", shown["result"]["document"])["fields"]["body"]
        assert body == f"40% so far\nmade {task['title']}\n"


def test_the_exit_code_says_what_came_of_it(running: Machine) -> None:
    running.ok("create", "bad", "--set", "max_retries=0")
    running.ok("create", "later")
    script = 'test "$MESH_TASK_TITLE" = later && exit 75; echo "no disk" >&2; exit 3'
    with worker(running, "--", "sh", "-c", script):
        wait_for(running, "bad", "failed")
        wait_for(running, "later", "pending")
        while running.ok("backlog") != {
            "ready": 0,
            "claimed": 0,
            "later": 1,
            "waiting": 0,
            "stuck": 1,
        }:
            time.sleep(0.1)
    reasons = [row for row in running.ok("history", "/acme/bad") if row["did"] == "fail"]
    assert len(reasons) == 1


def test_one_screen_says_who_works_and_what_is_left(running: Machine) -> None:
    running.ok("create", "long")
    running.ok("create", "other")
    with worker(running, "--", "sleep", "60"):
        wait_for(running, "long", "claimed")
        shown = running.run("agents").stdout
        assert "1 ready, 1 claimed" in shown and "worker-1" in shown
        assert [one["task"]["title"] for one in running.ok("agents")] == ["long"]


def test_an_interrupt_gives_the_task_back(running: Machine) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sleep", "60") as process:
        wait_for(running, "long", "claimed")
        process.send_signal(signal.SIGINT)
        assert process.wait(10) == 0
    assert running.ok("show", "/acme/long")["status"] == "pending"


def test_the_task_of_a_killed_worker_goes_on_and_its_command_does_not(running: Machine) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sleep", "61.5") as first:
        wait_for(running, "long", "claimed")
        first.kill()
        first.wait()
        with worker(running, "--", "true"):
            wait_for(running, "long", "completed")
    left = subprocess.run(["pgrep", "-f", "^sleep 61.5"], capture_output=True, check=False)
    assert left.stdout == b""


def test_who_loses_the_task_is_stopped(running: Machine) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sleep", "60") as process:
        wait_for(running, "long", "claimed")
        running.ok("update", "/acme/long", "--set", "status=cancelled")
        assert process.stdout is not None
        assert process.stdout.readline().startswith("lost")


def test_each_task_has_files_of_its_own(running: Machine, tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    git = ["git", "-C", str(repository), "-c", "user.name=t", "-c", "user.email=t@example.org"]
    subprocess.run(["git", "init", "-q", str(repository)], check=True)
    subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", "begin"], check=True)
    for title in ("Draw the logo", "Say: hello!"):
        running.ok("create", title)
    me = "-c user.name=t -c user.email=t@example.org"
    script = f"echo $MESH_TASK_TITLE > it && git add it && git {me} commit -qm x"
    words = ("work", "--jobs", "2", "--worktree", "--until-empty", "--", "sh", "-c", script)
    done = subprocess.run(
        [sys.executable, "-m", "cli", "--home", str(running.home), *words],
        cwd=repository,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stdout.count("✓ done") == 2, done
    for task in running.ok("list", "--kind", "task"):
        branch = task["fields"]["branch"]
        assert branch == branch_of(task["short"], task["title"])
        shown = subprocess.run([*git, "show", f"{branch}:it"], capture_output=True, check=True)
        assert shown.stdout.decode().strip() == task["title"]
    assert list((repository / ".worktrees").iterdir()) == []
    left = subprocess.run([*git, "status", "--short"], capture_output=True, check=True)
    assert left.stdout == b"", "the repository itself is untouched"
