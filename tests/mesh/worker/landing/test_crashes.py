"""Kill -9 at each step of landing neither loses nor duplicates a change."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from mesh.observe.processes import identity
from mesh.storage.home import Home
from mesh.worker.connection import Connection
from mesh.worker.shell import Shell
from tests.cli.machine import ROOT, Machine
from tests.mesh.worker.git.projects import Worker, clone, landed_titles, sh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.mark.parametrize(
    ("via", "expected"),
    [
        (
            "origin",
            {"fetch", "landing_claim", "commit-tree", "landing_receipt", "push", "landing_accept"},
        ),
        (
            "mesh",
            {"fetch", "landing_claim", "commit-tree", "bundle", "lander_advance", "landing_accept"},
        ),
    ],
)
def test_each_step_can_be_the_last(
    running: Machine, origin: Path, via: str, expected: set[str]
) -> None:
    process, lines = identity(os.getpid()), list[str]()
    client = Connection(
        Home(running.home), process, "test", threading.Event(), lines.append, lines.append
    )
    options = {"branch": "main", "via": via, "check": "true"}
    arguments = ["--home", str(running.home), "land", "main", "--via", via]
    arguments += ["--check", "true", "--until-empty"]
    last_steps, titles = set(), []
    with closing(Shell(60)) as shell:
        agent, lander = (Worker.of(client, clone(origin, name), shell, **options) for name in "ab")
        if via == "mesh":
            lander.take_role()
        # A clone's first fetch has a step of its own, which would shift the numbers of the others.
        lander.lander.remote.fetch(client)
        for step in count(1):
            titles.append(f"Task {step}")
            # With no retries, any attempt that the crash costs would fail the task.
            task = client.call("create", {"title": titles[-1], "set": [["max_retries", 0]]})["id"]
            agent.do(task, f"echo {step} >> shared")
            run = subprocess.run(
                [
                    sys.executable,
                    "-m",
                    "tests.mesh.worker.landing.dying_lander",
                    str(step),
                    *arguments,
                ],
                cwd=lander.clone,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                capture_output=True,
                text=True,
                check=False,
            )
            deadline_s = time.monotonic() + 60
            while (stage := client.call("show", {"node": task})["stage"]) != "done":
                assert stage == "landing" and time.monotonic() < deadline_s, (run, lines)
                lander.land()
                time.sleep(0.05)
            if run.returncode == 0:
                break
            assert run.returncode == -signal.SIGKILL, run
            last_steps.add(run.stdout.split()[-1])
    assert last_steps >= expected
    repository = origin if via == "origin" else lander.clone
    assert landed_titles(repository) == titles
    assert sh(repository, "git show main:shared").split()[1:] == [
        str(n + 1) for n in range(len(titles))
    ]
    assert sh(origin, "git branch --format='%(refname:short)'") == "main"
