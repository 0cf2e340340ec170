"""The list of hosts changes, and links with it. No step is granted twice."""

import itertools
import random
import time
from collections import Counter
from contextlib import suppress

import pytest

import mesh
from cli.output.majorities import majority_text
from tests.once.shop import SWARM, Bank, may_call, open_shop
from tests.tiers import tiered

pytestmark = [pytest.mark.full, pytest.mark.integration]


def granted(shop, nodes, task, name="pay"):
    """Return those of *nodes* that may call the step, asking in this order."""
    shop.sleep(12)
    return "".join(it for it in nodes if shop.on(it, lambda m: may_call(m, task, name)))


def shared_order(shop):
    task = shop.order()
    shop.cluster.converge()
    return task


def test_a_host_that_changes_sides_carries_a_workers_ticket():
    with open_shop("pqrx", "pqr") as shop:
        task = shared_order(shop)
        shop.regroup("xpq", "r")
        assert granted(shop, "rx", task) == "x"
        shop.regroup("xp", "qr")
        assert granted(shop, "rq", task) == ""
        assert granted(shop, "xr", task, "next") == "r"


def test_a_list_that_shares_no_host_with_the_first_has_its_tickets():
    with open_shop("pqrst", "pqr", admins="s") as shop:
        task = shared_order(shop)
        shop.regroup("pq", "r", "s", "t")
        assert granted(shop, "p", task) == "p"
        shop.regroup("pqs", "r", "t")
        shop.name_hosts("s")
        shop.sleep(5)
        shop.regroup("st", "pq", "r")
        shop.name_hosts("t", on="s")
        shop.sleep(5)
        shop.regroup("t", "s", "pqr")
        assert granted(shop, "tsr", task) == ""
        assert granted(shop, "rst", task, "next") == "t"


@pytest.mark.slow
def test_the_minority_cannot_change_the_list():
    with open_shop("pqr", "pqr", admins="r") as shop:
        task = shared_order(shop)
        shop.regroup("pq", "r")
        shop.name_hosts("p")
        shop.sleep(2)
        with pytest.raises(mesh.Precondition):
            shop.name_hosts("r", on="r")
        assert granted(shop, "rp", task) == "p"
        shop.regroup("p", "qr")
        assert granted(shop, "rq", task) == ""


def test_a_list_that_is_cut_off_as_it_is_set_waits_for_the_earlier_one():
    with open_shop("pqr", "pqr") as shop:
        task = shared_order(shop)
        shop.cluster.link("p", ["q", "r"], delay=0.3)
        shop.name_hosts("p")
        shop.regroup("p", "qr")
        assert granted(shop, "pq", task) == "q"
        shop.regroup("pqr")
        shop.sleep(30)
        shop.regroup("p", "qr")
        assert granted(shop, "p", task) == ""
        assert granted(shop, "qp", task, "next") == "p"


def test_a_first_list_waits_for_the_founder_and_says_so():
    bank = Bank()
    with open_shop("pqr", admins="q") as shop:
        task = shared_order(shop)
        shop.regroup("p", "qr")
        shop.name_hosts("qr", on="q")
        assert granted(shop, "qp", task) == "p"
        other = shop.on("q", lambda m: m.create("Other", kind="swarm", under=SWARM))
        waiting = shop.order("B", on="q", under=other)
        shop.serve(bank.handler, on="q", under=other)
        reason = "for the founder, p, since the new list of hosts is not settled"
        shop.until(lambda: reason in shop.why(waiting, "q"))
        view = shop.ask("show", "q", node=SWARM)["majority"]
        assert (view["is_settled"], view["earlier"]) == (False, [["p"]])
        assert majority_text(view).endswith("not settled, so `once` steps also need most of p")
        shop.regroup("pqr")
        assert shop.ask("show", node=SWARM)["majority"]["is_settled"]
        shop.regroup("p", "qr")
        assert granted(shop, "q", task) == ""
        assert granted(shop, "pq", task, "next") == "q"
    assert bank.count("B") == 1


@pytest.mark.slow
def test_hosts_that_are_named_during_a_split_learn_what_the_founder_has_granted():
    bank = Bank()
    with open_shop("pqr") as shop:
        shop.cluster.partition("p", ["q", "r"])
        task = shop.order(on="p")
        shop.order(on="q")
        shop.serve(bank.handler, on="pq")
        shop.result(task)
        shop.name_hosts("qr")
        shop.sleep(30)
        shop.cluster.heal()
        shop.sleep(30)
        shop.cluster.kill("p")
        assert shop.result(shop.order("B", on="q"), "q")
    assert bank.count() == bank.count("B") == 1


def test_a_swarm_that_both_sides_create_follows_the_hosts_above():
    with open_shop("pqr", "pqr", admins="q") as shop:
        shop.regroup("p", "qr")
        for node, hosts in (("p", "p"), ("q", "qr")):
            with shop.cluster.connect(node) as m:
                swarm = m.create("New", kind="swarm", key="New").id
                task = m.create("A", under=swarm, key="A").id
            shop.name_hosts(hosts, on=node, swarm=swarm)
        assert granted(shop, "qp", task) == "p"


@pytest.mark.slow
def test_an_inner_swarms_list_follows_the_outer_one():
    with open_shop("pqr", "pqr") as shop:
        inner = shop.on("p", lambda m: m.create("Inner", kind="swarm", under=SWARM).id)
        task = shop.order(under=inner)
        shop.cluster.converge()
        shop.regroup("p", "qr")
        shop.name_hosts("p", swarm=inner)
        assert granted(shop, "pq", task) == "q"
        shop.regroup("pqr")
        shop.regroup("p", "qr")
        assert granted(shop, "p", task) == ""
        assert granted(shop, "qp", task, "next") == "p"


def test_a_moved_task_keeps_its_hosts():
    with open_shop("pqr", "pqr") as shop:
        other = shop.on("p", lambda m: m.create("Other", kind="swarm").id)
        shop.name_hosts("r", swarm=other)
        shop.sleep(5)
        task = shared_order(shop)
        shop.regroup("pq", "r")
        shop.ask("move", "r", node=task, under=other)
        assert granted(shop, "rp", task) == "p"


def test_removing_the_list_keeps_its_hosts():
    with open_shop("pqr", "q") as shop:
        task = shared_order(shop)
        shop.on("p", lambda m: m.set_majority(SWARM, []))
        shop.regroup("p", "qr")
        assert granted(shop, "pq", task) == "q"


def test_hosts_that_were_forgotten_and_came_back_count_again():
    with open_shop("pqr", "pqr") as shop:
        task = shared_order(shop)
        shop.regroup("p", "qr")
        for node in "qr":
            shop.ask("forget", peer=node, everywhere=True)
        shop.regroup("pqr")
        shop.sleep("1m")
        shop.regroup("p", "qr")
        shop.cluster.kill("p")
        shop.cluster.restart("p")
        with pytest.raises(mesh.Precondition):
            shop.name_hosts("p")
        assert granted(shop, "pq", task) == "q"


def test_a_ticket_that_is_dated_ahead_is_stored_but_unread_so_others_wait():
    with open_shop("pqr", "pqr") as shop:
        task = shared_order(shop)
        shop.cluster.skew("p", "10m")
        assert granted(shop, "pq", task) == "p"


@pytest.mark.parametrize("seed", tiered(range(12), quick=0, full=1))
def test_nodes_that_all_ask_while_links_and_lists_change_get_each_step_once(seed):
    draw = random.Random(seed)
    nodes = list("pqrst")
    grants = Counter()
    hosts = draw.choice(["", "p", "pqr", "rst"])
    with open_shop(nodes, hosts, admins="qrst", seed=seed) as shop:
        tasks = [shop.order(f"T{number}") for number in range(64)]
        shop.cluster.converge()
        began_s = time.time()

        def ask_all_the_time(m):
            while True:
                time.sleep(0.4 - time.time() % 0.4 + draw.choice([0, 0, 0.02, 0.1]))
                delay = draw.choice([0, 0, 0, 1, 5, 15])
                number = max(0, int((time.time() - began_s) / 0.4) - delay)
                with suppress(mesh.Unavailable, mesh.Unknown):
                    is_granted = may_call(m, tasks[number % len(tasks)], str(number))
                    grants[number] += is_granted

        shop.cluster.start(nodes, ask_all_the_time)
        for _ in range(20):
            for one, other in itertools.combinations(nodes, 2):
                if draw.random() < 0.4:
                    shop.cluster.link(one, other, delay=draw.choice([0, 0.01, 0.05, 0.3]))
                elif draw.random() < 0.15:
                    shop.cluster.unlink(one, other)
            for _ in range(draw.choice([0, 0, 0, 1, 2])):
                with suppress(mesh.Precondition, mesh.Conflict):
                    shop.name_hosts(draw.sample(nodes, draw.choice([1, 1, 3])), draw.choice(nodes))
            shop.sleep(draw.choice([0.05, 0.3, 1, 4]))
    assert max(grants.values()) == 1
