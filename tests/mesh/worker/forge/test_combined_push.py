"""The push that lands a task and deletes its branch, on a real Gitea."""

from __future__ import annotations

import pytest

from tests.mesh.worker.git.projects import Worker, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.parametrize("is_protected", [False, True])
def test_the_branch_is_deleted_with_the_landing_and_never_without(team_at, gitea, is_protected):
    team = team_at(gitea)
    member = Worker.of(team.person, team.clone("one"), team.shell, branch="main", push_rate=9)
    if is_protected:
        gitea.protect(1)
    task = team.propose(member)
    heads = sh(member.clone, "git ls-remote --heads origin").splitlines()
    if is_protected:
        assert team.person.show(task)["wait"]["code"] == "target_refused" and len(heads) == 2
    else:
        assert team.person.stage(task) == "done" and len(heads) == 1
        assert len(member.lander.remote.rate._recent()) == 2
