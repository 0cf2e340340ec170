"""What would stall pull requests for a whole night without a word."""

from __future__ import annotations

import os

import pytest

from mesh.worker.forge import decisions
from tests.mesh.worker.forge.github_rules import Rulebook
from tests.mesh.worker.git.origins import script
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_a_conflict_that_only_the_forge_sees_is_named(team_at, gitea, monkeypatch):
    team = team_at(gitea)
    team.push("main", "seq 30 > CHANGES; echo 'CHANGES merge=union' > .gitattributes")
    worker = team.worker()
    task = team.propose(worker, script="echo agent >> CHANGES")
    team.push("main", "echo person >> CHANGES")
    worker.land()
    assert team.person.call("warnings", {}) == []
    monkeypatch.setattr(decisions, "DISPUTED_S", 0)
    wait_until(lambda: worker.land() or team.person.call("warnings", {}), within_s=90)
    assert (team.person.stage(task), team.wait(task)["needs_person"]) == ("landing", True)


def test_gh_is_asked_again_after_a_locked_keyring_and_a_new_login(team, tmp_path, monkeypatch):
    keyring = tmp_path / "keyring"
    script(tmp_path / "bin/gh", f"cat {keyring}")
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    worker = team.worker(user=None)
    team.propose(worker)
    assert not team.site.pulls
    # The first token that it gets has been replaced by the time it is used.
    script(tmp_path / "bin/gh", f"cat {keyring}; echo {team.site.token()} > {keyring}")
    keyring.write_text("revoked")
    worker.land()
    assert len(team.site.pulls) == 1


def test_a_ruleset_that_allows_pushes_does_not_count_as_protection(team, monkeypatch):
    """GitHub's default ruleset only restricts deletions and blocks force pushes."""
    team.site.rules.is_ruleset = True
    assert team.forge.rules("main").is_protected
    defaults = [{"type": "deletion"}, {"type": "non_fast_forward"}]
    monkeypatch.setattr(Rulebook, "ruleset", lambda _: defaults)
    assert not team.forge.rules("main").is_protected
