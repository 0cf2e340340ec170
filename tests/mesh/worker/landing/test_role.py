"""A person's commits on the target of the `--via mesh` lander."""

from __future__ import annotations

import pytest

from cli.output import monitoring, query
from mesh.worker.landing import role
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.deliveries import do_and_land
from tests.mesh.worker.git.projects import Nodes, sh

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
    assert sh(lander.clone, "git log -1 --format=%B") == "Merge commits made on the local main"


@pytest.mark.parametrize("ending", ["merge", "reset", "takeover"])
def test_a_conflicting_commit_is_reported_everywhere_while_it_lasts(
    worker: Workers, nodes: Nodes, ending: str
) -> None:
    lander, ben = worker(**MESH), nodes.client(node="ben")
    holder = lander.take_role()

    def is_said() -> list[bool]:
        nodes.agree()
        texts = query.report(ben.call("report", {})), monitoring.health(ben.call("health", {}))
        return ["main of anna" in text and "git merge mesh/main" in text for text in texts]

    do_and_land(lander, "first", "echo task > shared")
    sh(lander.clone, "echo mine > shared; git commit -qam mine")
    holder.maintain(lander.client)
    assert is_said() == [True, True]
    if ending == "takeover":
        worker("two", "ben", **MESH).take_role(take_over=True)
    else:
        command = {"merge": "merge -q --no-edit -X ours", "reset": "reset -q --hard"}[ending]
        sh(lander.clone, f"git {command} mesh/main")
        role.RoleHolder(holder.remote).maintain(lander.client)
    assert is_said() == [False, False]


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
