"""`mesh status` and `mesh audit` tell the encryption of a mesh from a pruning."""

import pytest

from cli.output.access import audit
from cli.output.status import status
from mesh.testing import Cluster

pytestmark = pytest.mark.full


def texts(m):
    return status(m.ask("status")), audit(m.ask("audit", limit=1))


def erase(m):
    task = m.create("Mistake")
    m.ask("archive", node=task.id)
    m.ask("prune", node=task.id, yes=True)


def test_a_conversion_is_no_pruning_also_with_late_entries():
    with (
        Cluster(["office", "laptop"], virtual=True) as cluster,
        cluster.connect("office") as office,
        cluster.connect("laptop") as laptop,
    ):
        office.create("Public", kind="swarm")
        cluster.converge()
        cluster.partition("office", "laptop")
        laptop.create("Written on the train")
        cluster.sleep("2m")
        cluster.invite("rent", under="/Public")
        assert "not yet on laptop" in texts(office)[0]
        cluster.heal()
        cluster.sleep("3m")
        cluster.converge()
        assert office.ask("status")["pruning"]["generation"] == 2
        with cluster.connect("rent") as rent:
            for shown, audited in map(texts, (office, laptop, rent)):
                assert "encrypted, for restricted members" in shown and "prun" not in shown
                assert "office encrypted" in audited and "nothing has been pruned" in audited

        erase(office)
        shown, audited = texts(office)
        assert "encrypted" in shown and "last at" in shown and "office last pruned" in audited


def test_a_conversion_keeps_the_time_of_the_last_pruning():
    with Cluster(["office"], virtual=True) as cluster, cluster.connect("office") as office:
        erase(office)
        pruned_at = office.ask("status")["pruning"]["at"]
        cluster.sleep("1m")
        office.invite(under=office.create("Public", kind="swarm"))
        assert all(pruned_at in text for text in texts(office))
