"""
A plugin of pytest, with which the clusters of other suites invite their nodes for one subtree only.

Each gets every permission there. A cluster of one node gets another founder, which does no work.
"""

import pytest

from mesh.api.sdk.blocking import Blocking
from mesh.testing import Cluster

OFFICE = "office"
#: The top-level swarm of each suite by its folder, and that of a test with another.
SUBTREES = {
    "regions": "Docs",
    "apps": "Shop",
    "test_a_handler_is_limited_in_its_app_and_in_each_tenant_on_all_machines": "Search",
}

#: These tests work outside that swarm, prune as the founder, or set the clock of the only node.
ELSEWHERE = {
    "test_a_limited_handler_may_wait_for_its_own_kind",
    "test_a_projects_setting_for_its_tasks_spares_their_children",
    "test_a_pruning_keeps_a_keyed_childs_cost_in_its_callers_budget",
    "test_a_task_that_only_an_unfit_worker_has_taken_raises_an_alert",
}


@pytest.fixture(autouse=True)
def _restrict_members(request, monkeypatch):
    if request.node.originalname in ELSEWHERE:
        pytest.skip("it needs the whole mesh")
    title = SUBTREES.get(request.node.originalname) or SUBTREES[request.path.parent.name]
    init, start, create = Cluster.__init__, Cluster.start, Blocking.create

    def init_with_founder(cluster, nodes=3, **options):
        init(cluster, nodes, **options)
        if len(cluster.names) == 1:
            cluster._regions = {OFFICE: "", **cluster._regions}

    def ticket(cluster, **options):
        async def invite(node):
            swarm = await node.ask("create", title=title, kind="swarm", key=title)
            return (await node.ask("invite", role="root", under=swarm["id"]))["ticket"]

        return cluster._thread(cluster.names[0]).call(invite)

    def start_elsewhere(cluster, where, program):
        start(
            cluster,
            where if isinstance(where, str) else [it for it in where if it != OFFICE],
            program,
        )

    def create_unless_subtree(m, name, **options):
        if name != title or "under" in options:
            return create(m, name, **options)
        if options.get("set"):
            m.update(f"/{title}", set=options["set"])
        return m.show(f"/{title}")

    monkeypatch.setattr(Cluster, "__init__", init_with_founder)
    monkeypatch.setattr(Cluster, "_ticket", ticket)
    monkeypatch.setattr(Cluster, "start", start_elsewhere)
    monkeypatch.setattr(Blocking, "create", create_unless_subtree)
