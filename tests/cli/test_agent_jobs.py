"""Agents that rely only on the output of `mesh prime`."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

#: An agent that claims a task, records a decision, fails, records the fix, resumes, and hangs.
WORKER = """
import subprocess, sys, time
def mesh(*words):
    return subprocess.run([sys.executable, "-m", "cli", "--home", sys.argv[1], *words],
                          capture_output=True, text=True, check=True).stdout
task = mesh("ready", "--claim").split()[2]
mesh("decide", "Which parser?", "--choice", "serde", "--why", "it is known here")
mesh("fail", task, "--reason", "error[E0308]: mismatched types --> /home/a/x.rs:4:1")
mesh("error", "add", "error[E0308]: mismatched types --> /home/a/x.rs:4:1", "--fix", "parse first")
mesh("claim", task)
mesh("progress", task, "60", "--note", "only the tests are left")
print("working", flush=True)
time.sleep(60)
"""


@pytest.mark.full
def test_another_machine_resumes_the_task_of_a_killed_agent(
    running: Machine, machine: Callable[[str], Machine], tmp_path: Path
) -> None:
    two = machine("two")
    two.ok("join", running.ok("invite")["ticket"], "--name", "two", *LOOPBACK_ONLY)
    running.ok("create", "Read the configuration")
    (tmp_path / "work" / ".git").mkdir(parents=True)
    (tmp_path / "work" / ".git" / "HEAD").write_text("ref: refs/heads/read-config\n")
    environment = {k: v for k, v in os.environ.items() if not k.endswith("SESSION_ID")}
    with subprocess.Popen(
        [sys.executable, "-c", WORKER, str(running.home)],
        stdout=subprocess.PIPE,
        env=environment | {"PYTHONPATH": str(ROOT)},
        cwd=tmp_path / "work",
    ) as worker:
        assert worker.stdout is not None and worker.stdout.readline() == b"working\n"
        worker.kill()
    # The agent's last note must appear in the list of ready tasks.
    expected = '"Read the configuration", 60 % done, branch read-config, last note "only the tests'
    deadline_s = time.monotonic() + 20
    while expected not in (text := two.run("prime").stdout).partition("Ready tasks")[2]:
        assert time.monotonic() < deadline_s, text
        time.sleep(0.2)
    for fact in (
        '"Which parser?" "serde", because "it is known here"',
        'mismatched types --> /home/a/x.rs:4:1": "parse first"',
    ):
        assert fact in text
    task = two.ok("ready", "--claim")
    assert task["title"] == "Read the configuration"
    assert two.ok("done", task["id"])["status"] == "completed"


class Reader:
    """An agent that knows only the commands shown by `mesh prime`, and fills in their values."""

    def __init__(self, machine: Machine, name: str) -> None:
        self.machine = machine
        self.name = name
        self.text = machine.run("--session", name, "prime").stdout
        self.calls = 0

    def run(self, beginning: str, *values: str) -> subprocess.CompletedProcess[str]:
        """Run the shown command with this *beginning*, replacing placeholders with *values*."""
        found = next(c for c in re.findall(r"`(mesh [^`]+)`", self.text) if c.startswith(beginning))
        remaining = iter(values)
        arguments = [
            next(remaining) if w in {"ID", "…", "MESSAGE", "WORDS", "Question?"} else w
            for w in shlex.split(found)[1:]
        ]
        self.calls += 1
        return self.machine.run("--session", self.name, *arguments)

    def ok(self, beginning: str, *values: str) -> str:
        done = self.run(beginning, *values)
        assert done.returncode == 0, done
        return done.stdout


@pytest.mark.full
def test_ten_jobs_complete_using_only_prime_output(running: Machine) -> None:
    for title in ("Draw", "Write", "Print"):
        running.ok("create", title)
    running.ok("error", "add", "error: no ink in /dev/lp0:3", "--fix", "buy ink")
    ada = Reader(running, "ada")
    counts: dict[str, int] = {}

    def job(name: str) -> None:
        counts[name], ada.calls = ada.calls, 0

    def status(task: str) -> Any:
        return running.ok("show", task)["status"]

    draw = ada.ok("mesh ready").split("\n")[1].split()[0]
    job("find")
    assert "✓ claimed" in ada.ok("mesh claim ID", draw)
    job("take")
    ada.ok("mesh progress", draw, "half")
    job("report")
    ada.ok("mesh done", draw, "logo.svg")
    assert status(draw) == "completed"
    job("finish")
    write = ada.ok("mesh ready --claim").split()[2]
    running.ok("--session", "boss", "update", write, "--set", "status=pending")
    lost = ada.run("mesh progress", write, "half")
    assert lost.returncode == 4 and "has ended: freed" in lost.stderr
    job("lose a claim")
    ada.ok("mesh decide", "Which colour?", "blue", "it is calm")
    assert "Which colour?" in Reader(running, "bob").text
    job("record a decision")
    assert "buy ink" in ada.ok("mesh error find", "error: no ink in /dev/lp1:99")
    job("find an old error")
    ada.ok("mesh claim ID", write)
    ada.ok("mesh release", write, "the second half is left")
    assert "the second half is left" in Reader(running, "bob").text
    job("hand over")
    running.ok("down")
    ada.ok("mesh claim ID --offline", write)
    ada.ok("mesh done", write, "written")
    assert status(write) == "completed"
    job("work off line")
    last = ada.ok("mesh ready --claim").split()[2]
    ada.ok("mesh release", last, "bye")
    assert status(last) == "pending"
    job("leave")
    assert len(counts) == 10 and max(counts.values()) <= 2, counts
