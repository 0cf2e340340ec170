"""A cancellation reaches a task's map too. Its handler must not take that for a child's failure."""

from __future__ import annotations

import pytest

import mesh
from mesh.testing import Cluster


@pytest.mark.parametrize("cancelled", ["parent", "child"])
@pytest.mark.parametrize("after_s", [0.2, 2])
def test_a_map_blames_a_child_only_if_its_own_task_goes_on(cancelled, after_s):
    errors = []

    def order(task):
        try:
            task.map("items", ["child"], under="/Items")
        except BaseException as raised:
            errors.append(type(raised))
            raise

    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        m.create("Items", kind="swarm")
        m.create("Order", under=m.create("Orders", kind="swarm"))
        cluster.start("a", lambda m: m.serve(order, under="/Orders"))
        cluster.sleep(after_s)
        [child] = m.list(under="/Items", kind="task")
        m.cancel(child if cancelled == "child" else "/Orders/Order")
        cluster.sleep(0.1)

    assert errors == [mesh.TaskFailed if cancelled == "child" else mesh.Stopped]
