"""The commands that a refusal and a history suggest work as they are printed."""

import shlex

import pytest

from cli.output import tree
from mesh.core.errors import Denied, NotFound
from mesh.testing import Cluster
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


@pytest.mark.parametrize("key", [None, "map:march:0"])
async def test_a_refused_creation_names_the_grant_that_allows_it(tmp_path, key):
    async with mesh_of(tmp_path) as mesh:
        swarm = await mesh.anna.new("Reviews", kind="swarm")
        ben = await mesh.join("ben", role="observer")
        with pytest.raises(Denied) as caught:
            await ben.new("One", under=swarm, key=key)
        words = shlex.split(caught.value.hint.partition(": ")[2])
        assert words == ["mesh", "grant", "ben", swarm, "--role", "worker"]
        with pytest.raises(Denied) as caught:
            await ben.new("At the top", key=key)
        assert caught.value.hint.endswith("mesh grant ben --role worker")
        await mesh.anna.do("grant", who="ben", on=swarm, role="worker")
        await mesh.agree(mesh.anna, ben)
        await ben.new("One", under=swarm, key=key)


@pytest.mark.parametrize(
    ("invited", "operation", "args", "role"),
    [
        ("worker", "archive", {}, "member"),
        ("member", "update", {"tenants": True}, "coordinator"),
        ("observer", "update", {"tenants": True}, "coordinator"),
        ("member", "update", {"majority_of": "anna,ben"}, "root"),
    ],
)
async def test_a_refusal_names_a_role_with_the_missing_permission(
    tmp_path, invited, operation, args, role
):
    async with mesh_of(tmp_path) as mesh:
        swarm = await mesh.anna.new("Reviews", kind="swarm")
        ben = await mesh.join("ben", role=invited)
        with pytest.raises(Denied) as caught:
            await ben.do(operation, node=swarm, **args)
        _, _, who, *item, _, suggested = shlex.split(caught.value.hint.partition(": ")[2])
        assert suggested == role
        await mesh.anna.do("grant", who=who, on=item[0] if item else None, role=suggested)
        await mesh.agree(mesh.anna, ben)
        await ben.do(operation, node=swarm, **args)


@pytest.mark.parametrize("operation", ["prune", "unarchive"])
async def test_the_former_path_of_an_archived_item_leads_to_its_id(tmp_path, operation):
    async with mesh_of(tmp_path) as mesh:
        swarm = await mesh.anna.new("Reviews", kind="swarm")
        await mesh.anna.do("archive", node="/Reviews")
        with pytest.raises(NotFound) as caught:
            await mesh.anna.do(operation, node="/Reviews")
        assert caught.value.hint.endswith("pass its id: mesh list --archived")
        assert swarm in [it["id"] for it in await mesh.anna.do("list", archived=True)]


@pytest.mark.integration
def test_a_last_host_without_admin_is_told_of_the_recovery_code():
    with Cluster(["a", "b", "c"], virtual=True) as cluster, cluster.connect("a") as founder:
        swarm = founder.create("Service", kind="swarm")
        founder.set_majority(swarm, ["a", "b", "c"])
        task = founder.create("Work", under=swarm)
        cluster.converge()
        cluster.partition("a", "b", "c")
        cluster.sleep("1m")
        with cluster.connect("c") as member:
            assert member.show(task)["wait"]["hint"].endswith("first run: mesh recover")
        assert founder.show(task)["wait"]["hint"].endswith("--majority-of a")


@pytest.mark.integration
def test_a_history_says_why_one_of_two_priorities_has_won():
    with Cluster(["a", "b"]) as cluster, cluster.connect("a") as a, cluster.connect("b") as b:
        task = a.create("Urgent?", priority=2).id
        cluster.converge()
        cluster.partition("a", "b")
        a.ask("update", node=task, priority="0")
        assert "two machines" not in tree.history(a.ask("history", node=task))
        b.ask("update", node=task, priority="3")
        cluster.heal()
        cluster.converge()
        rule, hint = tree.history(a.ask("history", node=task)).splitlines()[-2:]
        assert rule == "two machines set the priority: the later write wins, whatever its value"
        first, second = hint.split()[-2:]
        assert a.ask("order", first=first, second=second)["order"] == "concurrent"
