"""Repositories for the commands that work in a clone."""

from __future__ import annotations

import json

import pytest

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import Accepted
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

#: It approves every review, and otherwise creates the file that its task names.
AGENT = (
    'grep -q "^You are reviewing" && echo "APPROVE: ok" || { touch $MESH_TASK_TITLE; echo DONE:; }'
)
CUSTOM = ("--agent", "custom", "--", "sh", "-c", AGENT)
MAKEFILE = r"printf 'test:\n\ttouch output\n\ttest ! -e bad\n' > Makefile"
PUSH = "git add .; git commit -qm change; git push -q"


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 240)
    for name, value in {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}.items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def shop(tmp_path):
    """A clone on a machine that has turned the sandbox off."""
    folder = clone(make_origin(tmp_path), "shop")
    sh(folder, f"git config mesh.sandbox false; {MAKEFILE}; {PUSH}")
    return folder


def set_up(machine, folder, *arguments):
    """Return the exit code and the data or error of `mesh setup --yes`."""
    arguments = ("--json", "setup", "--yes", *(arguments or CUSTOM))
    run = machine.run(*arguments, cwd=folder, MESH_PROFILE="development")
    document = json.loads(run.stdout)
    return run.returncode, document.get("data") or document["error"]


def work(machine, folder):
    run = machine.run("work", "--until-empty", cwd=folder)
    assert run.returncode == 0, run


def failures(findings):
    return {finding["check"]: finding["remedy"] for finding in findings if not finding["ok"]}


def accepted(folder):
    return Accepted.read(Repository.open(folder).common).values
