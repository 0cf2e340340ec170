"""A person's commits on the target of the `--via mesh` lander."""

from __future__ import annotations

import pytest

from mesh.worker.git import role
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.git.test_remote import do_and_land

pytestmark = [pytest.mark.integration, pytest.mark.full]
MESH = {"branch": "main", "via": "mesh"}


def test_a_commit_that_raced_with_a_landing_is_merged(worker: Workers) -> None:
    lander = worker(**MESH)
    holder = lander.take_role()
    do_and_land(lander, "task")
    sh(lander.clone, "touch notes; git add .; git commit -qm notes")
    holder.maintain(lander.client)
    assert sh(lander.clone, "git status --short; ls").split() == ["notes", "shared", "task"]
    assert sh(lander.clone, "git rev-parse main") == lander.lander.remote.fetch(lander.client)


@pytest.mark.parametrize(
    "commands",
    [
        "echo mine > shared; git commit -qam mine",
        "git commit -q --allow-empty -m 'Merge: Dropped' -m 'Mesh-Task: abc'",
    ],
)
def test_a_commit_that_needs_its_author_does_not_stop_landing(
    worker: Workers, commands: str
) -> None:
    lander = worker(**MESH)
    holder = lander.take_role()
    do_and_land(lander, "first", "echo task > shared")
    mine = sh(lander.clone, f"{commands}; git rev-parse HEAD")
    holder.maintain(lander.client)
    second = do_and_land(lander, "second")
    holder.maintain(lander.client)
    assert lander.client.stage(second) == "done"
    assert sum("git merge mesh/main" in line for line in lander.client.lines) == 1
    assert sh(lander.clone, "git status --short; git rev-parse HEAD") == mine
    assert mine not in sh(lander.clone, "git rev-list mesh/main")


def test_the_local_branch_catches_up_after_a_rebase(
    worker: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(role, "RETRY_S", 0.0)
    lander = worker(**MESH)
    holder, before = lander.take_role(), sh(lander.clone, "git rev-parse main")
    do_and_land(lander, "task")
    sh(lander.clone, "git rebase -q --root --exec false || true")
    holder.maintain(lander.client)
    assert sh(lander.clone, "git rev-parse main; git rebase --abort") == before
    holder.maintain(lander.client)
    assert (lander.clone / "task").exists()
