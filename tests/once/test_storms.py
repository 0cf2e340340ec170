"""Random splits, kills and changes of the hosts, while every side creates the same orders."""

import json
import random
import time
from contextlib import suppress

import pytest

import mesh
from tests.once.shop import Bank, open_shop

pytestmark = [pytest.mark.slow, pytest.mark.integration]


class Storm:
    def __init__(self, shop, bank, draw):
        self.shop = shop
        self.bank = bank
        self.draw = draw
        self.down = []
        self.tasks = {}

    @property
    def up(self):
        return [it for it in self.shop.cluster.names if it not in self.down]

    def rage(self):
        self.shop.serve(self.bank.handler, on=self.up, jobs=2)
        for name in "ABCDEF":
            for _ in range(2):
                self.add_fault()
                for node in self.up:
                    if self.draw.random() < 0.7:
                        self.tasks[name] = self.shop.order(name, on=node)
                self.shop.sleep(self.draw.choice([0.003, 0.01, 0.05, 1, 3, 7, 20]))
            if "p" in self.up:
                self.answer_truthfully()
        self.shop.cluster.heal()
        for node in self.down:
            self.shop.cluster.restart(node)
        self.shop.sleep(20)
        self.shop.cluster.converge()

    def add_fault(self):
        cluster = self.shop.cluster
        nodes = self.draw.sample(cluster.names, len(cluster.names))
        cut = self.draw.randint(1, 2)
        match self.draw.choice(["split", "split", "silence", "heal", "kill", "kill", "hosts"]):
            case "split":
                cluster.partition(nodes[:cut], nodes[cut:])
            case "silence":
                cluster.link(nodes[:cut], nodes[cut:], silent=True)
            case "heal":
                cluster.heal()
            case "kill" if self.down:
                cluster.restart(self.down.pop())
            case "kill":
                self.down.append(nodes[0])
                cluster.kill(nodes[0])
            case "hosts":
                hosts = nodes[: self.draw.choice([1, 2, 3, 3])]
                with suppress(mesh.Precondition, mesh.Conflict):
                    self.shop.name_hosts(hosts, on=self.draw.choice(self.up))

    def answer_truthfully(self):
        """Say repeat only if the ledger has nothing, and no request can be under way."""
        bank = self.bank
        with self.shop.cluster.connect("p") as m:
            for asked in m.questions():
                name = asked["task"]["title"]
                ages_s = [time.monotonic() - at_s for it, at_s in bank.entered if it == name]
                if not asked.get("repeat"):
                    m.answer(asked, json.dumps(bank.receipt(name)))
                elif min(ages_s, default=15) >= 15:
                    m.answer(asked, "no" if bank.count(name) else "repeat")

    def is_over(self):
        self.answer_truthfully()
        return all(self.shop.stage(task) == "done" for task in self.tasks.values())


def open_storm(seed, *, once):
    draw = random.Random(seed)
    bank = Bank(once=once, before_s=draw.choice([0, 2, 6]), after_s=draw.choice([0, 2, 6]))
    return draw, bank, open_shop("pqrs", draw.choice(["", "pqr", "qrs"]), admins="qrs", seed=seed)


@pytest.mark.parametrize("seed", range(36))
def test_each_order_is_paid_exactly_once(seed):
    draw, bank, opening = open_storm(seed, once=True)
    with opening as shop:
        storm = Storm(shop, bank, draw)
        storm.rage()
        shop.until(storm.is_over, seconds=900, every=10)
        for name, task in storm.tasks.items():
            assert bank.count(name) == 1, bank.ledger
            assert shop.result(task) == bank.receipt(name)
        calls = [call for call in shop.cluster.verdict().calls if call.step == "pay"]
    assert len(calls) == len(bank.entered)


def test_the_same_storms_pay_twice_without_once():
    counts = []
    for seed in range(6):
        draw, bank, opening = open_storm(seed, once=False)
        with opening as shop:
            Storm(shop, bank, draw).rage()
        counts += map(bank.count, "ABCDEF")
    assert max(counts) > 1
