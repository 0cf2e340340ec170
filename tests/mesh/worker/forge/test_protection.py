"""`mesh setup` proposes pull requests where the forge protects the target."""

from __future__ import annotations

import pytest

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.clone import CloneSettings
from mesh.worker.setup.server import Target, find_protection
from tests.cli.machine import Machine
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full


def test_only_a_protected_target_gets_pull_requests(gitea, tmp_path):
    sh(tmp_path, f"git clone -q {gitea.git_url} clone")

    def proposes_pull_requests(**variables):
        run = Machine(tmp_path / "home").run("setup", cwd=tmp_path / "clone", **variables)
        assert run.returncode == 2, run
        return "\n    pull-request = true\n" in run.stderr

    assert not proposes_pull_requests(GITEA_TOKEN=gitea.token())
    gitea.protect()
    assert proposes_pull_requests(GITEA_TOKEN=gitea.token())
    assert not proposes_pull_requests()


def test_the_token_for_github_goes_to_no_server_that_nobody_has_chosen(
    stand_in, tmp_path, monkeypatch
):
    sh(tmp_path, f"git init -q clone; git -C clone remote add origin {stand_in.url}")
    repository, target = Repository.open(tmp_path / "clone"), Target("main", "origin", "")
    monkeypatch.setenv("GH_TOKEN", stand_in.token())
    monkeypatch.setattr("shutil.which", lambda _: None)
    assert find_protection(repository, target, CloneSettings()).is_protected is None
    chosen = CloneSettings(project={"pull-request": True})
    assert find_protection(repository, target, chosen).is_protected
