"""Races, names and renewed retries beside the workers and nodes of 0.9.0."""

import asyncio

import pytest

import mesh
from tests.released import racing_agent
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_python
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    with mixed_mesh(tmp_path_factory.mktemp("mixed"), "0.9.0") as (new, old):
        yield new, old


@pytest.fixture
def m(machines):
    with mesh.connect(home=machines[0].home) as session:
        yield session


@pytest.fixture
def swarm(m):
    return m.create("Subscriptions", kind="swarm").id


@pytest.fixture
def run(machines, swarm):
    """Run the task once, with the *worker* and on the *node* of either version."""

    def run_once(*, worker, node, **options):
        converge(*machines)
        home = machines[node == "old"].home
        if worker == "old":
            release_python("-P", racing_agent.__file__, home, swarm, release="0.9.0")
        else:
            asyncio.run(racing_agent.run_once(home, swarm, **options))
        converge(*machines)

    return run_once


@pytest.fixture
def lose_race(m, swarm, run):
    """Return a task whose first `receive` has stored its message, and has then lost the race."""

    def new_task(version, **options):
        # Both events are due. Usually the sleep wins, since it is called first.
        for _ in range(10):
            task = m.create("Customer", under=swarm, input=[], **options)
            run(worker=version, node=version)
            wait_until(lambda task=task: m.show(task).stage == "ready")
            m.send(task, "cancel")
            run(worker=version, node=version)
            if {"receive", "charge 1"} <= {it["name"] for it in m.show(task)["steps"]}:
                return task
            m.archive(task)
        raise AssertionError("the message has never lost")

    return new_task


@pytest.mark.parametrize("node", ["old", "new"])
def test_a_message_that_an_older_worker_has_swallowed_is_delivered(m, run, lose_race, node):
    task = lose_race("old")
    m.ask("defer", node=task.id, until="now")
    run(worker="new", node=node)
    assert (m.result(task, timeout_s=0), m.show(task)["flags"]) == ([1, "cancel"], [])


def test_an_older_worker_goes_on_after_a_message_was_given_back(m, run, lose_race):
    task = lose_race("new", set={"hold": True})
    run(worker="old", node="old")
    assert (m.result(task, timeout_s=0), m.show(task)["flags"]) == ([1, "cancel"], [])


def test_an_older_node_counts_a_renewal_of_the_failures_that_it_has_recorded(
    machines, m, swarm, run
):
    task = m.create("Customer", under=swarm, input=[1, 3], retries=1)
    run(worker="old", node="old")
    run(worker="new", node="new", renew_retries=True)
    run(worker="old", node="old")
    run(worker="new", node="new", renew_retries=True)
    old = machines[1]
    assert (old.ok("show", task.id)["stage"], old.ok("ready", "--under", swarm)) == ("waiting", [])


def test_an_older_node_takes_names_and_bytes_but_renews_no_retries(machines, m, swarm):
    def handler(task):
        task.sleep(0.2, name="cool down")
        (file,) = on_old.attach(task, data=b"pixels", name="plot.png")
        return on_old.file_read(file["id"]).decode()

    task = m.create("Plot", under=swarm)
    converge(*machines)
    with mesh.connect(home=machines[1].home) as on_old:
        with pytest.raises(mesh.Precondition, match=r"renew_retries=True needs a node of .* 0\.10"):
            on_old.serve(handler, under=swarm, until_empty=True, renew_retries=True)
        on_old.serve(handler, under=swarm, until_empty=True)
        assert on_old.result(task) == "pixels"
