"""A machine whose clock is behind parks the others' claims, and repeats none of their work."""

import pytest

import mesh
from mesh.features.monitoring.checks import CHECKS
from mesh.replica.state.parked_runs import DUE_MS_MAX
from mesh.testing import Cluster
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]
#: By how many seconds a clock must be behind for an entry to be due at the limit.
LIMIT_S = 60 + DUE_MS_MAX // 1_000


@pytest.fixture
def cluster():
    with Cluster(["right", "slow"]) as cluster:
        yield cluster


def finish_while_behind(cluster, right, slow, behind_s, **swarm_fields):
    """Return a task that one node has finished, and whose run the other has only parked."""
    task = right.create("Pay", under=right.create("Vault", kind="swarm", set=swarm_fields))
    cluster.converge()
    cluster.skew("right", behind_s)
    right.serve(lambda _: "paid", under="/", until_empty=True)
    wait_until(lambda: slow.ask("status")["parked"])
    return task


@pytest.mark.parametrize("behind_s", [90, LIMIT_S - 30])
def test_parked_run_holds_its_task_and_the_reason_names_the_clock(cluster, behind_s):
    with cluster.connect("right") as right, cluster.connect("slow") as slow:
        task = finish_while_behind(cluster, right, slow, behind_s)
        assert slow.ask("ready", claim=True) is None
        assert slow.ask("worker_claim", until_empty=True) == {"task": None, "empty": False}
        with pytest.raises(mesh.Conflict, match="clock"):
            slow.claim(task)
        (why,) = slow.ask("why", node=task.id)
        assert why["wait"]["code"] == "clock" and "right" in why["wait"]["message"]
        cluster.skew("slow", behind_s)
        wait_until(lambda: slow.ask("worker_claim", until_empty=True)["empty"])
        assert slow.result(task) == "paid"


def test_entry_that_is_far_ahead_holds_nothing(cluster):
    with cluster.connect("right") as right, cluster.connect("slow") as slow:
        task = finish_while_behind(cluster, right, slow, LIMIT_S + 120)
        assert slow.ask("ready", claim=True)["id"] == task.id


def test_parked_run_holds_its_task_after_a_restart(cluster):
    with cluster.connect("right") as right, cluster.connect("slow") as slow:
        finish_while_behind(cluster, right, slow, 300)
    cluster.kill("slow")
    cluster.restart("slow")
    with cluster.connect("slow") as slow:
        wait_until(lambda: slow.backlog()["later"] and slow.ask("ready", explain=True))
        assert [it["reason"] for it in slow.ask("ready", explain=True)] == ["clock"]


def test_voters_refuse_a_finished_task_until_it_is_reopened(cluster):
    with cluster.connect("right") as right, cluster.connect("slow") as slow:
        right.ask("voters_add", who="right")
        task = finish_while_behind(cluster, right, slow, 3_600, exclusive="always")
        with pytest.raises(mesh.Unavailable):
            slow.claim(task)
        cluster.skew("slow", 3_600)
        wait_until(lambda: slow.show(task).stage == "done")
        slow.ask("reopen", node=task.id)
        assert slow.ask("claim", node=task.id)["claim"]["won"]


def test_claim_of_a_machine_whose_heartbeats_are_ahead_is_not_taken_over():
    with (
        Cluster(["right", "slow", "third"], beat_s=0.5) as cluster,
        cluster.connect("right") as right,
        cluster.connect("slow") as slow,
    ):
        task = right.create("Long")
        right.claim(task)
        cluster.converge()
        for name in "slow", "third":
            cluster.skew(name, -90)
        beats = cluster._nodes["slow"].beats
        began_ms = beats.counted_ms
        wait_until(lambda: beats.counted_ms > began_ms + 10 * beats.beat_ms)
        assert slow.show(task)["claim"]["lease"] == "held"


def clock_warnings(session):
    return [text for text in session.ask("warnings") if "the clock of" in text]


def test_health_names_the_machine_whose_clock_differs_from_the_others():
    with (
        Cluster(["a", "b", "slow"]) as cluster,
        cluster.connect("a") as a,
        cluster.connect("slow") as slow,
    ):
        cluster.skew("slow", -50)
        wait_until(lambda: slow.ask("status")["clock"]["skew_ms"] > 40_000)
        assert not clock_warnings(slow)
        cluster.skew("slow", -90)
        (own,) = wait_until(lambda: clock_warnings(slow))
        assert "this machine, slow" in own and "90 s behind" in own
        (other,) = wait_until(lambda: clock_warnings(a))
        assert "the clock of slow" in other and "behind" in other
        assert all(check["ok"] for check in a.ask("health"))
        (check,) = (check for check in CHECKS if check.name == "clocks")
        (problem,) = cluster._running["a"].call(lambda node: check.probe(node, ""))
        assert problem.found in other


def test_no_run_starts_beside_a_later_attempt_that_arrives_parked():
    starts = []
    with Cluster(["p", "q"], virtual=True, seed=1) as cluster:
        with cluster.connect("p") as m:
            swarm = m.create("Jobs", kind="swarm").id
            task = m.create("job", under=swarm).id
        cluster.converge()
        cluster.skew("q", 150)
        cluster.link("p", "q", delay=0.4)
        cluster.sleep(20)
        with cluster.connect("q") as m:
            for operation in "claim", "release", "claim":
                m.ask(operation, node=task, session="agent")
            # These writes are still on their way when p claims the task.
            cluster.start("p", lambda m: m.serve(starts.append, under=swarm))
            cluster.sleep(20)
            attempts = m.ask("show", node=task)["attempts"]
            assert [(it["attempt"], it["by"][-1]) for it in attempts] == [(1, "p"), (2, "q")]
    assert starts == []
