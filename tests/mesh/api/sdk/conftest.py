"""One node for the tests of a module, each of which works in a subtree of its own."""

import pytest

from mesh import connect
from mesh.testing import Cluster


@pytest.fixture(scope="module")
def node_home():
    with Cluster(["a"]) as cluster:
        yield cluster.home("a")


@pytest.fixture
def m(node_home):
    with connect(home=node_home) as session:
        yield session


@pytest.fixture
def jobs(m):
    return m.create("Jobs", kind="swarm").id
