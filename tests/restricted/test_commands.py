"""`mesh work` on a machine that has one project."""

import subprocess

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine

pytestmark = [pytest.mark.full, pytest.mark.integration]
CLONE = """
git init -q --bare -b main origin.git && git clone -q origin.git clone && cd clone
git config user.name Test && git config user.email test@example.invalid
git commit -q --allow-empty -m Start && git push -q origin HEAD:main
"""


@pytest.fixture
def machines(request, tmp_path):
    role = getattr(request, "param", "runner")
    office, rent = Machine(tmp_path / "office"), Machine(tmp_path / "rent")
    try:
        office.ok("init", "--name", "acme", "--node-name", "office")
        office.ok("up", *LOOPBACK_ONLY)
        office.ok("create", "Client", "--kind", "project")
        ticket = office.ok("invite", "--role", role, "--under", "/Client")["ticket"]
        rent.ok("join", ticket, "--name", "rent", *LOOPBACK_ONLY)
        yield office, rent
    finally:
        office.end()
        rent.end()


def test_a_refusal_of_its_grant_uses_no_attempt(machines, tmp_path):
    office, rent = machines
    subprocess.run(["sh", "-ec", CLONE], cwd=tmp_path, check=True, capture_output=True)
    task = office.ok("create", "Write", "--under", "/Client", "--set", "max_retries=0")["id"]
    office.ok("sync", "--wait")

    def work(*options):
        words = ("work", "--under", "/Client", "--until-empty", *options, "--", "touch", "new")
        return rent.run(*words, cwd=tmp_path / "clone")

    refused = work("--land", "main", "--check", "true")
    assert refused.returncode == 7 and "the role runner" in refused.stderr, refused
    assert rent.ok("show", task)["stage"] == "ready"
    assert work("--worktree").returncode == 0
    assert rent.ok("show", task)["stage"] == "done"


@pytest.mark.parametrize("machines", ["worker"], indirect=True)
def test_it_lands_code_in_its_projects_repository(machines, tmp_path):
    office, rent = machines
    subprocess.run(["sh", "-ec", CLONE], cwd=tmp_path, check=True, capture_output=True)
    office.ok("budget", "set", "/", "--runs", "10")
    first = office.ok("create", "Write", "--under", "/Client")["id"]
    second = office.ok("create", "Add", "--under", "/Client", "--set", f"depends_on={first}")["id"]
    office.ok("sync", "--wait")

    words = ("work", "--under", "/Client", "--until-empty", "--land", "main")
    command = ("sh", "-c", "echo $MESH_TASK_ID >> lines")
    landed = rent.run(*words, "--check", "test -s lines", "--", *command, cwd=tmp_path / "clone")
    assert landed.returncode == 0, landed
    rent.ok("sync", "--wait")
    show = ("git", "-C", "origin.git", "show", "main:lines")
    lines = subprocess.run(show, cwd=tmp_path, check=True, capture_output=True, text=True).stdout
    assert lines.split() == [first, second]
    assert [office.ok("show", it)["stage"] for it in (first, second)] == ["done", "done"]

    refused = rent.run("land", "main", "--via", "mesh", cwd=tmp_path / "clone")
    assert refused.returncode != 0 and "may not read the whole mesh" in refused.stderr, refused
