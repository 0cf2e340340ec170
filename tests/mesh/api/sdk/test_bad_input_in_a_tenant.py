"""Workers that have all paused one tenant do not leave its bad input to each other."""

import pytest

from mesh.testing import Cluster


@pytest.mark.full
@pytest.mark.parametrize("nodes", ["abc", "aab"])
def test_a_bad_input_fails_once_every_worker_has_paused_its_tenant(nodes):
    def handler(task):
        if task.title == "Bad":
            runs.append(task.attempt)
            raise ValueError("cannot make sense of it")

    runs = []
    with Cluster(sorted({*nodes}), virtual=True) as cluster, cluster.connect("a") as m:
        service = m.create("Service", kind="swarm").id
        m.set_tenants(service)
        cluster.converge()
        for node in nodes:
            cluster.start(node, lambda m: m.serve(handler, under=service))
        for number in range(12):
            m.create(f"Good {number}", under=service, tenant="sound")
        cluster.sleep(30)
        bad = m.create("Bad", under=service, tenant="other")
        cluster.sleep("5m")

        assert m.show(bad).stage == "failed"
    assert len(runs) < 20
