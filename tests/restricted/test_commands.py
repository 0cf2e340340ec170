"""`mesh work` on a machine with the role `runner`."""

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
def machines(tmp_path):
    office, rent = Machine(tmp_path / "office"), Machine(tmp_path / "rent")
    try:
        office.ok("init", "--name", "acme", "--node-name", "office")
        office.ok("up", *LOOPBACK_ONLY)
        office.ok("create", "Client", "--kind", "project")
        ticket = office.ok("invite", "--role", "runner", "--under", "/Client")["ticket"]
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
