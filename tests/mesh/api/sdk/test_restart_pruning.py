"""What a pruning keeps of a task that restarts, in virtual time."""

import pytest

from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


def prune(cluster, m):
    cluster.sleep("20s")
    m.ask("prune", older_than="10s", yes=True)


def parts(m, task):
    return len(m.list(under=task, kind="subtask"))


def test_parts_whose_subtasks_are_done_are_pruned():
    def monthly(task):
        if task.title == "Invoice":
            return "sent"
        task.receive()
        task.step("invoice", lambda: task.mesh.create("Invoice", under=task.id).id)
        return task.restart()

    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        task = m.create("Subscription")
        for month in range(6):
            m.send(task, month)
        m.serve(monthly, under="/", replay=True, until_empty=True)
        prune(cluster, m)
        assert parts(m, task) == 2

        m.send(task, 6)
        m.serve(monthly, under="/", replay=True, until_empty=True)
        assert m.show(task)["part"]["number"] == 7


def test_messages_stay_until_an_absent_member_knows_that_they_were_read():
    def account(task):
        if (amount := task.receive()) == "close":
            return task.input
        return task.restart([*task.input, amount])

    def work(m, *amounts):
        for amount in amounts:
            m.send(task, amount)
            m.serve(account, under="/", replay=True, until_empty=True)

    with (
        Cluster(["a", "b", "c"], virtual=True) as cluster,
        cluster.connect("a") as a,
        cluster.connect("b") as b,
    ):
        task = a.create("Account", input=[])
        cluster.converge()
        work(b, 0)
        cluster.converge()
        cluster.partition("b")
        work(a, 1, 2, 3, 4)
        prune(cluster, a)
        work(b, 11, 12, 13, 14, 15, 16)
        cluster.heal()
        cluster.converge()
        cluster.sleep("5s")
        work(a, 17)
        prune(cluster, a)
        assert parts(a, task) <= 3

        work(a, "close")
        assert a.result(task, timeout_s=0) == [0, 11, 12, 13, 14, 15, 16, 1, 2, 3, 4, 17]
