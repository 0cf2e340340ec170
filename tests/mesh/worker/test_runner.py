"""`mesh work`: any command becomes a worker."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from mesh.core.branches import branch_of
from mesh.observe.processes import inspect_process
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.mesh.worker.background import wait_for, worker
from tests.waiting import wait_until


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
    received = [json.loads(path.read_text()) for path in out.iterdir()]
    assert sorted(task["title"] for task in received) == [f"job {n}" for n in range(4)]
    for task in received:
        shown = running.ok("show", task["id"])
        assert shown["status"] == "completed" and shown["alternates"] == []
        assert shown["fields"]["progress"] == 40
        body = running.ok("show", shown["result"]["document"])["fields"]["body"]
        assert body == f"40% so far\nmade {task['title']}\n"


def test_exit_code_determines_the_outcome(running: Machine) -> None:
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


def test_one_screen_shows_workers_and_remaining_tasks(running: Machine) -> None:
    running.ok("create", "long")
    running.ok("create", "other")
    with worker(running, "--", "sleep", "60"):
        wait_for(running, "long", "claimed")
        shown = running.run("agents").stdout
        assert "1 ready, 1 claimed" in shown and "worker-1" in shown
        assert [agent["task"]["title"] for agent in running.ok("agents")] == ["long"]


def has_ended(pid_file: Path) -> bool:
    found = inspect_process(int(pid_file.read_text()))
    return found is None or found.is_over


#: Starts a child outside its session, and exits with 0 when it is asked to stop.
POLITE = "trap 'exit 0' TERM; setsid sleep 60 & echo $! > pid; mv pid child; wait"
#: Runs until the test creates the file `go`.
GATED = "touch began; until [ -e go ]; do sleep 0.05; done; echo result"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_a_signal_ends_the_whole_command_and_releases_the_task(
    running: Machine, tmp_path: Path, number: signal.Signals
) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sh", "-c", POLITE) as process:
        wait_until((tmp_path / "child").exists, within_s=30)
        process.send_signal(number)
        assert process.wait(20) == (0 if number == signal.SIGINT else -number)
    wait_for(running, "long", "pending")
    assert has_ended(tmp_path / "child")


def test_a_killed_worker_s_command_ends_without_the_node(running: Machine, tmp_path: Path) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sh", "-c", POLITE):
        wait_until((tmp_path / "child").exists, within_s=30)
        running.end()
    wait_until(lambda: has_ended(tmp_path / "child"), within_s=30)


@pytest.mark.parametrize("outlives", [True, False])
def test_a_result_survives_an_outage_of_the_node(
    running: Machine, tmp_path: Path, outlives: bool
) -> None:
    running.ok("create", "job")
    with worker(running, "--until-empty", "--", "sh", "-c", GATED) as process:
        wait_until((tmp_path / "began").exists, within_s=30)
        running.end()
        (tmp_path / "go").touch()
        wait_until(lambda: list(running.home.glob("spool/*.json")), within_s=30)
        if not outlives:
            process.kill()
            process.wait()
        running.ok("up", *LOOPBACK_ONLY)
        assert process.wait(30) == (0 if outlives else -signal.SIGKILL)
    wait_for(running, "job", "completed")
    result = running.ok("show", "/acme/job")["result"]
    assert (result["text"], result["attempt"]) == ("result", 1)


def test_drain_lets_the_running_task_finish(running: Machine, tmp_path: Path) -> None:
    running.ok("create", "first")
    with worker(running, "--jobs", "2", "--", "sh", "-c", GATED) as process:
        wait_until((tmp_path / "began").exists, within_s=30)
        assert running.ok("drain") == {"workers": [process.pid]}
        assert process.stdout is not None and process.stdout.readline().startswith("draining")
        running.ok("create", "second")
        (tmp_path / "go").touch()
        assert process.wait(30) == 0
    statuses = {task["title"]: task["status"] for task in running.ok("list", "--kind", "task")}
    assert statuses == {"first": "completed", "second": "pending"}


def test_a_command_may_report_itself_and_its_log_is_masked(running: Machine) -> None:
    task = running.ok("create", "job")["short"]
    script = (
        'echo "key $MY_KEY"; $MESH done $MESH_TASK_ID --result "used $MY_KEY" > /dev/null; '
        "sleep 1.5; echo pushed >&2; exit 1"
    )
    arguments = ("work", "--until-empty", "--", "sh", "-c", script)
    counts = running.run(*arguments, MESH=f"{sys.executable} -m cli", MY_KEY="made-up-0123").stdout
    assert counts.endswith("\n1 done\n")
    assert running.ok("show", task)["result"]["text"] == "used (hidden)"
    assert running.run("logs", task, "--follow").stdout == "key (hidden)\npushed\n"
    assert "from 1" in running.fails(3, "logs", task, "--attempt", "2")["hint"]


def test_binary_output_and_a_flood_of_progress_are_harmless(running: Machine) -> None:
    task = running.ok("create", "$(odd) \u202e title")["id"]
    script = "seq -f '%g%% step' 100; head -c 70000 /dev/urandom"
    assert running.run("work", "--until-empty", "--", "sh", "-c", script).returncode == 0
    shown = running.ok("show", task)
    assert shown["status"] == "completed"
    assert running.ok("stats")["operations"]["progress"]["count"] < 5


def test_a_result_that_would_be_cut_fails_its_task_without_a_retry(running: Machine) -> None:
    long, noisy = (running.ok("create", title)["id"] for title in ("long", "noisy"))
    script = """
        echo "$MESH_TASK_TITLE" >> "$MESH_HOME.runs"
        [ "$MESH_TASK_TITLE" = long ] || { echo short; exec >&2; }
        seq -f 'row %0990g' 4100
    """
    running.run("work", "--until-empty", "--", "sh", "-c", script)
    assert [running.ok("show", it)["stage"] for it in (long, noisy)] == ["failed", "done"]
    assert "4,000,000 bytes" in running.run("why", long).stdout
    assert sorted(Path(f"{running.home}.runs").read_text().split()) == ["long", "noisy"]


def test_a_broken_worker_pauses_and_leaves_the_tasks_to_a_healthy_one(running: Machine) -> None:
    for number in range(5):
        running.ok("create", f"job {number}", "--set", "max_retries=0")
    with worker(running, "--", "sh", "-c", "echo Invalid API key >&2; exit 1") as broken:
        assert broken.stdout is not None
        assert any(line.startswith("paused") for line in broken.stdout)
        wait_until(lambda: "Invalid API key" in running.run("health").stdout, within_s=30)
        assert running.run("work", "--until-empty", "--", "true").stdout.endswith("\n3 done\n")


def test_command_is_stopped_when_its_claim_is_lost(running: Machine) -> None:
    running.ok("create", "long")
    with worker(running, "--", "sleep", "60") as process:
        wait_for(running, "long", "claimed")
        running.ok("update", "/acme/long", "--set", "status=cancelled")
        assert process.stdout is not None
        assert process.stdout.readline().startswith("cancelled")


def test_each_task_has_files_of_its_own(running: Machine, tmp_path: Path) -> None:
    repository = tmp_path / "repository"
    git = ["git", "-C", str(repository), "-c", "user.name=t", "-c", "user.email=t@example.org"]
    subprocess.run(["git", "init", "-q", str(repository)], check=True)
    subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", "begin"], check=True)
    for title in ("Draw the logo", "Say: hello!"):
        running.ok("create", title)
    me = "-c user.name=t -c user.email=t@example.org"
    script = f"echo $MESH_TASK_TITLE > it && git add it && git {me} commit -qm x"
    arguments = ("work", "--jobs", "2", "--worktree", "--until-empty", "--", "sh", "-c", script)
    done = subprocess.run(
        [sys.executable, "-m", "cli", "--home", str(running.home), *arguments],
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
    status = subprocess.run([*git, "status", "--short"], capture_output=True, check=True)
    assert status.stdout == b"", "the repository itself is untouched"
