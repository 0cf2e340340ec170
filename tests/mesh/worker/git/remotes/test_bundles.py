"""Landing without a git server."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Conflict
from mesh.worker.git.remotes import bundles
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import Nodes, landed_titles, sh

pytestmark = pytest.mark.integration
MESH = {"branch": "main", "via": "mesh"}


@pytest.mark.full
def test_commits_travel_as_a_short_chain_of_bundles(
    worker: Workers, origin: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bundles, "SEGMENTS_MAX", 3)
    lander, member = worker("lander", **MESH), worker("one", **MESH)
    sh(lander.clone, "touch unpushed; git add .; git commit -qm unpushed")
    holder = lander.take_role()
    for number in range(4):
        task = member.client.new(f"Task {number}")
        member.do(task, f"test -e unpushed; echo {number} >> shared")
        assert member.landing.step(member.client) is True
        assert member.client.stage(task) == "landing", "only the holder of the role lands"
        lander.land()
    holder.maintain(lander.client)
    assert sh(lander.clone, "git status --short; cat shared").split() == [
        "start",
        "0",
        "1",
        "2",
        "3",
    ]
    assert len(holder.remote.role(lander.client)["segments"]) == 3
    late = worker("late", **MESH)
    late.lander.remote.fetch(late.client)
    assert len(landed_titles(late.clone, "mesh/main")) == 4
    assert sh(origin, "git rev-list --count --all") == "1"


def test_the_landers_checkout_follows_only_if_it_is_clean(worker: Workers) -> None:
    lander, member = worker("lander", **MESH), worker("one", **MESH)
    early = member.client.new("Before any lander")
    member.do(early, "touch made")
    holder = lander.take_role()
    sh(lander.clone, "echo mine >> shared")
    lander.land()
    holder.maintain(lander.client)
    assert landed_titles(lander.clone) == []
    assert "git merge --ff-only mesh/main" in lander.client.lines[-1]
    sh(lander.clone, "git merge -q --ff-only mesh/main; git commit -qam mine")
    holder.maintain(lander.client)
    member.do(member.client.new("Later"), "test -e made; grep -q mine shared")


@pytest.mark.full
def test_landings_of_a_partitioned_predecessor_return_to_landing(
    worker: Workers, nodes: Nodes
) -> None:
    anna, ben = worker("one", "anna", **MESH), worker("two", "ben", **MESH)
    old = anna.take_role()
    before, lost, built_on, twice = (
        anna.client.new(name) for name in ("Before", "Lost", "Built on", "Twice")
    )
    anna.do(before, "touch before")
    anna.land()
    nodes.agree()
    accepted = ben.lander.remote.fetch(ben.client)
    with pytest.raises(Conflict, match="anna"):
        ben.take_role()
    with nodes.cut_off("ben"):
        new = ben.take_role(take_over=True)
        ben.do(twice, "touch twice-ben")
        ben.land()
        new.maintain(ben.client)
        for task, script in (
            (lost, "touch lost"),
            (built_on, "cp lost copy"),
            (twice, "touch twice-anna"),
        ):
            anna.do(task, script)
            anna.land()
        assert anna.client.stage(lost) == "done"
    role = new.remote.role(ben.client)
    assert (role["epoch"], role["handover"]) == (2, accepted)
    with pytest.raises(Conflict, match="taken over"):
        old.maintain(anna.client)
    new.maintain(ben.client)
    stages = [ben.client.stage(task) for task in (before, lost, built_on)]
    assert stages == ["done", "landing", "landing"]
    ben.land()
    new.maintain(ben.client)
    assert landed_titles(ben.clone) == ["Before", "Twice", "Lost", "Built on"]
    assert sh(ben.clone, "ls").split() == ["before", "copy", "lost", "shared", "twice-ben"]
    assert {ben.client.stage(task) for task in (before, lost, built_on, twice)} == {"done"}
