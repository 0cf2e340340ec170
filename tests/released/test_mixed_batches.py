"""The second run of a batch, in a mesh with a node of 0.8.0, and across a pruning."""

import pytest

import mesh
from mesh.api.sdk import mapping
from tests.mesh.api.sdk.batch_runs import Worker, outcomes
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_batches_run_on_a_released_node_and_a_pruned_one_pays_for_nothing(tmp_path, monkeypatch):
    # A slow machine would otherwise send the first input alone.
    monkeypatch.setattr(mapping, "_BATCH_S", 999)
    with mixed_mesh(tmp_path, "0.8.0") as (new, old), mesh.connect(home=new.home) as m:
        swarm = m.create("Reviews", kind="swarm").id
        converge(new, old)
        with Worker(old.home, swarm) as worker, mesh.connect(home=old.home) as on_old:
            outcomes(on_old, ["a", "b"], swarm, "begun")
            with pytest.raises(mesh.Precondition, match=r"0\.9\.0"):
                outcomes(on_old, ["a"], swarm, by_input=True)
            converge(new, old)
            assert [done.result for done in outcomes(m, [*"abc"], swarm, "begun")] == [*"abc"]
            with pytest.raises(mesh.Conflict):
                outcomes(m, ["a"], swarm, "begun", by_input=True)
            for rows in ("xxy", "zxyx"):
                found = outcomes(m, iter(rows), swarm, by_input=True)
                assert [done.result for done in found] == [*rows]
            assert sorted(worker.calls) == [*"abcxxyz"]
            m.reopen(batch="march")
            outcomes(m, [*"xxyz"], swarm, by_input=True)
            assert sorted(worker.calls[7:]) == [*"xxyz"]
        converge(new, old)
        new.ok("upgrade", "--check")
        old.ok("upgrade", "--check")
        converge(new, old)
        assert new.ok("prune", "--older-than", "0s", "--yes")["done"]
        with pytest.raises(mesh.Pruned):
            outcomes(m, ["new", "x"], swarm, by_input=True)
        assert m.list(under=swarm, status="pending") == []
        with pytest.raises(mesh.Conflict):
            outcomes(m, ["x"], swarm)
