"""A cluster's nodes can have a role and a subtree."""

import pytest

import mesh
from mesh.testing import Cluster


def test_a_node_has_its_role():
    with (
        Cluster(["a", "guest"], roles={"guest": "observer"}, virtual=True) as cluster,
        cluster.connect("guest") as m,
        pytest.raises(mesh.Denied),
    ):
        m.create("A task")


@pytest.mark.parametrize("name", ["a", "nobody"])
def test_only_an_invited_node_can_have_a_role(name):
    with pytest.raises(mesh.UsageError, match=name):
        Cluster(["a", "b"], roles={name: "worker"})


def test_an_invited_node_writes_only_in_its_subtree():
    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("b") as m:
        project = m.create("Public", kind="project")
        cluster.partition(["a", "b"])
        cluster.invite("rent", under=project, role="worker", region="gpu")
        with cluster.connect("rent") as rented:
            task = rented.create("Inside", under=project)
            with pytest.raises(mesh.Denied):
                rented.create("Outside")
        cluster.converge()

        assert m.show(task)["title"] == "Inside"
        cluster.partition("gpu")
    assert cluster.names == ["a", "b"]


def test_a_refused_invitation_adds_no_node():
    with Cluster(["a"], virtual=True) as cluster:
        with pytest.raises(mesh.NotFound):
            cluster.invite("rent", under="/Nowhere")
        with pytest.raises(mesh.Conflict):
            cluster.invite("a")

        assert cluster.names == ["a"]
