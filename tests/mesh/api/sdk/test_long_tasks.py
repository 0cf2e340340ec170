"""Tasks that live long, in virtual time, judged by what their provider and their handler saw."""

import random
import time
from collections import defaultdict
from functools import partial
from typing import NamedTuple

import pytest

import mesh
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]

MONTH_S = 30 * 86_400
CALL_S = 4
CHARGE_ERRORS = 0.03


class Charge(NamedTuple):
    customer: str
    month: int
    key: str
    at_s: float


class Provider:
    """Takes payments. A call may fail before or after its effect."""

    def __init__(self, seed):
        self._dice = random.Random(seed)
        self.charges = []
        self.errors = 0
        self.receipts = set()

    def _fail_sometimes(self, share):
        if self._dice.random() < share:
            self.errors += 1
            raise ConnectionError("reset by peer")

    def charge(self, customer, month, key):
        self._fail_sometimes(CHARGE_ERRORS / 2)
        self.charges.append(Charge(customer, month, key, time.time()))
        time.sleep(CALL_S)
        self._fail_sometimes(CHARGE_ERRORS / 2)

    def send_receipt(self, customer, month):
        self._fail_sometimes(CHARGE_ERRORS)
        self.receipts.add((customer, month))


class Billing:
    """The program of each node. A deployment adds a step."""

    def __init__(self, provider):
        self.provider = provider
        self.version = 1

    def __call__(self, m):
        handler = partial(self.subscription, version=self.version)
        m.serve(handler, under="/Billing", jobs=8, replay=True, renew_retries=True)

    def subscription(self, task, version):
        customer, month, due_s = task.title, task.input["month"], task.input["due_s"]
        if task.receive(timeout=due_s - time.time(), name="period") == "cancel":
            return month
        task.step("charge", self.provider.charge, customer, month, f"{task.address}:{month}")
        if version == 2:
            task.step("receipt", self.provider.send_receipt, customer, month)
        return task.restart({"month": month + 1, "due_s": due_s + MONTH_S})


def sleep_until(cluster, wall_s):
    cluster.sleep(max(0, wall_s - time.time()), leap=True)


def bill_under_faults(cluster, month, due_s):
    """Cut one node off, and kill another during the month's charges."""
    workers = cluster.names[1:]
    apart, killed = workers[month % 2], workers[month // 2 % 2]
    sleep_until(cluster, due_s - 15)
    cluster.partition(apart)
    cluster.sleep(due_s + CALL_S / 2 - time.time())
    cluster.kill(killed)
    cluster.sleep("5s")
    cluster.restart(killed)
    cluster.sleep("20s")
    cluster.heal()
    cluster.sleep("30s")
    cluster.converge()


def deploy(cluster, billing):
    billing.version = 2
    for name in cluster.names[1:]:
        cluster.kill(name)
        cluster.restart(name)


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    ("months", "customers"), [(3, 3), pytest.param(13, 9, marks=pytest.mark.slow)]
)
def test_a_subscription_charges_each_month_under_one_key_until_it_is_cancelled(months, customers):
    provider = Provider(seed=1)
    billing = Billing(provider)
    with Cluster(["office", "eu", "us"], virtual=True) as cluster, cluster.connect("office") as m:
        first_s = time.time() + 3_600
        swarm = m.create("Billing", kind="swarm")
        tasks = [
            m.create(f"Customer {number}", under=swarm, input={"month": 0, "due_s": first_s})
            for number in range(customers)
        ]
        cluster.converge()
        cluster.start(["eu", "us"], billing)
        # Each third customer stays, and the others cancel before the last month, in either way.
        paid = {task.title: months - bool(number % 3) for number, task in enumerate(tasks)}
        for month in range(months):
            if month == months // 2:
                deploy(cluster, billing)
            if month == months - 1:
                for task in tasks[1::3]:
                    m.send(task, "cancel")
                for task in tasks[2::3]:
                    m.cancel(task)
                cluster.converge()
                cancelled_s = time.time()
            bill_under_faults(cluster, month, first_s + month * MONTH_S)
            sleep_until(cluster, first_s + month * MONTH_S + 3_600)
            cluster.sleep("15s")
            m.ask("prune", older_than="1d", yes=True)
        stages = [m.show(task).stage for task in tasks[::3]]
        parts = [len(m.list(under=task, kind="subtask")) for task in tasks[::3]]
        with pytest.raises(mesh.NotFound):
            m.result(tasks[1], timeout_s=0)

    keys = defaultdict(set)
    for charge in provider.charges:
        keys[charge.customer, charge.month].add(charge.key)
        assert 0 <= charge.at_s - (first_s + charge.month * MONTH_S) < 3_600, charge
        assert charge.at_s < cancelled_s or paid[charge.customer] == months, charge
    assert set(keys) == {(name, month) for name in paid for month in range(paid[name])}
    assert {len(it) for it in keys.values()} == {1}
    assert len(set().union(*keys.values())) == len(keys)
    assert provider.receipts == {(name, month) for name, month in keys if month >= months // 2}
    assert (set(stages), set(parts)) == ({"waiting"}, {2})
    print(f"{len(provider.charges)} calls for {len(keys)} charges, {provider.errors} errors")


def test_a_chat_reads_the_messages_of_two_machines_once_and_in_their_order():
    """`tests/bench/long_chat.py` does this with 5,000 messages."""
    count = 30

    def chat(task):
        heard = [*task.input, *(task.receive(name="message") for _ in range(5))]
        return heard if len(heard) == 2 * count else task.restart(heard)

    def sender(name, m):
        for number in range(count):
            m.send(task, [name, number], key=f"{name} {number}")
            time.sleep(1)

    with Cluster(["a", "b"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Chat", under=m.create("Chats", kind="swarm"), input=[])
        cluster.converge()
        for name in cluster.names:
            cluster.start(name, partial(sender, name))
            cluster.start(name, lambda m: m.serve(chat, under="/Chats", replay=True))
        cluster.sleep("20s")
        assert m.ask("prune", older_than="5s", yes=True)["items"]
        heard = m.result(task, timeout_s=120)

    for name in ("a", "b"):
        assert [number for by, number in heard if by == name] == list(range(count))
