"""A member whose clock is behind keeps its items at a pruning, and follows the pruning later."""

from __future__ import annotations

import pytest

from mesh.testing import Cluster

pytestmark = pytest.mark.full


@pytest.mark.parametrize(("offset", "is_late"), [("-50s", False), ("-150s", True), ("-1h", True)])
def test_a_loop_outlives_a_pruning_that_is_ahead_of_its_clock(offset, is_late):
    def state():
        pruning = worker.ask("status")["pruning"]
        return pruning["generation"], [it["found"] for it in pruning["problems"]]

    with (
        Cluster(["keeper", "worker"], virtual=True) as cluster,
        cluster.connect("keeper") as keeper,
        cluster.connect("worker") as worker,
    ):
        keeper.create("First", under=keeper.create("Work", kind="swarm"))
        cluster.converge()
        cluster.start("worker", lambda m: m.serve(lambda _: "done", under="/Work"))
        cluster.sleep(15)
        cluster.skew("worker", offset)
        assert keeper.ask("prune", older_than="10s", yes=True)["items"]
        own = worker.create("Second", under="/Work")
        cluster.sleep(15)
        generation, problems = state()
        assert (generation, worker.show(own).stage) == (0 if is_late else 1, "done")
        assert ["ahead of this node's clock" in it for it in problems] == [True] * is_late
        cluster.skew("worker", 0)
        third = keeper.create("Third", under="/Work")
        cluster.sleep(20)
        assert (state(), keeper.show(third).stage) == ((1, []), "done")
