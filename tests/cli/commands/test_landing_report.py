"""What a real worker's night looks like afterwards, on the command line."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.machine import Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]


def test_audit_finds_the_task_of_any_of_its_commits(running: Machine, tmp_path: Path) -> None:
    folder = clone(make_origin(tmp_path), "clone")
    running.ok("create", "Two commits")
    agent = "for n in 1 2; do echo $n > $n; git add .; git commit -qm $n; done"
    work = ("work", "--until-empty", "--land", "main", "--check", "true", "--", "sh", "-c", agent)
    worked = running.run(*work, cwd=folder, **ENVIRONMENT)
    assert (worked.returncode, "not landed" in worked.stderr) == (0, False)
    sh(folder, "git pull -q --ff-only")
    for revision in ("HEAD", sh(folder, "git log --format=%h -- 1")):
        audited = running.run("audit", revision, cwd=folder)
        assert audited.returncode == 0, audited.stderr
        text = audited.stdout
        assert "Two commits" in text.splitlines()[0]
        assert "true: passed" in text
    assert running.run("audit", "HEAD^", cwd=folder).returncode == 3


def test_a_worker_that_leaves_work_in_review_says_so(running: Machine, tmp_path: Path) -> None:
    folder = clone(make_origin(tmp_path), "clone")
    running.ok("gate", "add", "look", "--human")
    running.ok("create", "Task")
    work = ("work", "--until-empty", "--land", "main", "--", "touch", "new")
    assert "not landed, in review" in running.run(*work, cwd=folder, **ENVIRONMENT).stderr
    running.ok("gate", "add", "later", "--run", "true")
    assert running.run("gate", "remove", "later").stderr == ""
    assert "mesh review" in running.run("gate", "remove", "look").stderr


def test_health_names_a_new_goal_that_has_no_worker(running: Machine, tmp_path: Path) -> None:
    folder = clone(make_origin(tmp_path), "clone")
    running.ok("link", running.ok("create", "Shop", "--kind", "project")["id"], cwd=folder)
    goal = running.ok("create", "Cart", "--breakdown", cwd=folder)
    health = running.run("health")
    assert (health.returncode, goal["short"] in health.stderr) == (0, True)
