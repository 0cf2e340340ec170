"""`mesh work --land`, `mesh land`, `mesh diff` and `mesh link`, as a user runs them."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.observe.processes import identity, is_running
from tests.cli.machine import ROOT, Machine
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.landing.observing import succeeds
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300)]
MESH = f"{shlex.quote(sys.executable)} -m cli"


@pytest.mark.quick
def test_a_linked_backlog_is_landed_by_an_uncommitted_script(
    running: Machine, origin: Path, tmp_path: Path
) -> None:
    shop = clone(origin, "shop")
    sh(tmp_path, "git init -q other; git -C other commit -q --allow-empty -m other")
    project = running.ok("create", "Shop", "--kind", "project")
    running.ok("link", "/Shop", cwd=shop)
    first = running.ok("create", "first", cwd=shop)
    second = running.ok("create", "second", "--after", first["id"], cwd=shop)
    elsewhere = running.ok("create", "elsewhere", cwd=tmp_path)
    assert first["parent"] == project["id"]
    assert [task["title"] for task in running.ok("prime", cwd=shop)["ready"]] == ["first"]
    output = succeeds(running, tmp_path / "other", "work", "--until-empty", "--", "true")
    assert elsewhere["short"] in output and first["short"] not in output

    (shop / "agent").write_text(
        f'#!/bin/sh\n{MESH} done "$MESH_TASK_ID" --result mine\nls > "$MESH_TASK_TITLE"\n'
    )
    (shop / "agent").chmod(0o755)
    output = succeeds(running, shop, "work", "--until-empty", "--land", "main", "--", "./agent")
    assert output.endswith("2 landed\n")
    assert landed_titles(origin) == ["first", "second"]
    assert "first" in sh(origin, "git show main:second")
    assert "+++ b/second" in succeeds(running, tmp_path, "diff", second["id"])


@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_a_validator_in_another_clone_comes_before_the_merge(
    running: Machine, origin: Path, via: str
) -> None:
    agent, validator = clone(origin, "agent"), clone(origin, "validator")
    running.ok("gate", "add", "made", "--run", "test -e made")
    task = running.ok("create", "Task")["id"]
    work = ("work", "--until-empty")
    succeeds(running, agent, *work, "--land", "main", "--via", via, "--", "touch", "made")
    assert running.ok("show", task)["stage"] == "review"
    succeeds(running, validator, *work, "--", *shlex.split(MESH), "gate", "check")
    counts = running.ok("land", "main", "--via", via, "--until-empty", cwd=validator)
    assert counts == {"landed": 1, "unchanged": 0, "returned": 0, "waiting": 0}
    assert landed_titles(origin if via == "origin" else validator) == ["Task"]


def test_a_worker_killed_during_the_check_leaves_no_process_and_costs_no_attempt(
    running: Machine, origin: Path, tmp_path: Path
) -> None:
    folder, started = clone(origin, "clone"), tmp_path / "started"
    task = running.ok("create", "Task", "--set", "max_retries=0")["id"]
    check = f"echo $$ > {started}.new; mv {started}.new {started}; exec sleep 600"
    arguments = ["work", "--land", "main", "--check", check, "--", "touch", "made"]
    with subprocess.Popen(
        [*shlex.split(MESH), "--home", str(running.home), *arguments],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.DEVNULL,
    ) as worker:
        try:
            wait_until(started.exists, within_s=120)
            process = identity(int(started.read_text()))
        finally:
            worker.kill()
    wait_until(lambda: not is_running(process), within_s=120)
    wait_until(
        lambda: running.ok("land", "main", "--check", "true", cwd=folder)["landed"], within_s=120
    )
    assert running.ok("show", task)["stage"] == "done"


def test_a_link_to_another_mesh_is_explained_and_can_be_removed(
    founded: Machine, origin: Path
) -> None:
    folder = clone(origin, "clone")
    sh(folder, f"mkdir .git/mesh; echo {'b' * 25}a > .git/mesh/project")
    assert "mesh link --remove" in founded.run("create", "Task", cwd=folder).stderr
    founded.ok("link", "--remove", cwd=folder)
    assert founded.ok("create", "Task", cwd=folder)["title"] == "Task"
