"""The manual's recipes as printed, also where they must refuse."""

import re
import shlex
import time
from types import SimpleNamespace

import pytest

import mesh
from tests import manual
from tests.majority.service import SWARM, service
from tests.virtual_commands import run_command

pytestmark = pytest.mark.full


def block(page, start):
    return re.search(r"```\w+\n(.*?)```", manual.page(page, start), re.DOTALL)[1]


def test_the_commands_name_the_hosts_and_replace_those_that_are_lost():
    def run(line):
        return run_command(app.cluster.home("a"), *shlex.split(line, comments=True)[1:])[0]

    page = "reference/tasks/splits.md"
    *forgetting, naming = block(page, "### Changing the hosts").splitlines()
    with service(hosts="") as app:
        assert run(block(page, "## A majority of hosts")) == 0
        assert run(forgetting[0]) == 5
        app.serve("a", app.one_step(1))
        for node in "bc":
            app.cluster.kill(node)
        app.add("a", "job")
        app.sleep(2)
        for line in forgetting:
            assert run(naming) == 5
            assert run(line) == 0
        assert not app.calls
        assert run(naming) == 0
        app.until(lambda: app.calls, 5)
        assert run(f"mesh update {SWARM} --majority-of ''") == 0
        assert "majority" not in app.on("a").ask("show", node=SWARM)


@pytest.mark.parametrize("fault", ["a split before", "a split during", "a death during"])
def test_a_task_with_a_key_pays_once_although_both_sides_create_it(fault):
    source = block("reference/tasks/splits.md", "### Tasks with a key")

    def program(m, node):
        def transfer(order, amount):
            app.work(f"{order}: {amount}", node, 2)

        bank = SimpleNamespace(transfer=transfer)
        exec(source, {"mesh": mesh, "m": m, "payments": SWARM, "bank": bank})

    with service() as app:
        if fault == "a split before":
            app.cut("c")
        for node in "abc":
            app.cluster.start(node, lambda m, node=node: program(m, node))
        app.until(lambda: app.calls, 15)
        payer = app.calls[0].node
        if fault == "a split during":
            app.cut(payer)
        elif fault == "a death during":
            app.cluster.kill(payer)
        m = app.on(app.other(payer, "c"))
        if fault != "a split before":
            app.cluster.sleep(25)
            app.until(m.questions, 150)
        if fault != "a death during":
            app.cluster.heal()
            m.result(f"{SWARM}/Order 17", 60)
        time.sleep(5)
        assert app.began() == ["Order 17: 30"]
