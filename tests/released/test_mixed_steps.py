"""Steps, confirmations, batches and schedules beside older nodes."""

import json
import os
import subprocess
import sys

import pytest

import mesh
from mesh.features.agents.questions import withdrawal_write
from mesh.worknode.text import to_json
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import ReleasedMachine, release_environment, release_python
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def agent(calls):
    def handler(task):
        if task.input:
            return calls.append(task.input) or task.input * 10
        task.step("plan", calls.append, "plan")
        found = task.map("research", [1], under="/Calls")
        return [found, task.confirm("Refund it?"), task.map("check", [2], under="/Calls")]

    return handler


def test_an_older_keeper_prunes_nothing_that_an_open_agent_needs(tmp_path):
    old, new, calls = ReleasedMachine(tmp_path / "old", "0.6.0"), Machine(tmp_path / "new"), []
    try:
        old.ok("init", "--name", "acme", "--node-name", "old")
        old.ok("up", *LOOPBACK_ONLY)
        ticket = old.ok("invite", "--role", "coordinator")["tickets"][0]
        new.ok("join", ticket, "--name", "new", *LOOPBACK_ONLY)
        with mesh.connect(home=new.home) as m:
            m.create("Calls", kind="swarm")
            task, unneeded = m.create("Agent"), m.create("Unneeded", input=7)
            m.serve(agent(calls), until_empty=True)
        converge(new, old)
        assert old.ok("prune", "--older-than", "0s", "--yes")["done"]
        wait_until(lambda: new.run("show", unneeded.id).returncode, "the pruning")
        converge(new, old)

        for answer, stage in (("go ahead", "needs_answer"), ("yes", "done")):
            old.ok("answer", task.id, answer)
            converge(new, old)
            with mesh.connect(home=new.home) as m:
                m.serve(agent(calls), until_empty=True)
            converge(new, old)
            assert old.ok("show", task.id)["stage"] == stage
        with mesh.connect(home=old.home) as m:
            assert m.result(task) == [[10], True, [20]]
        assert sorted(map(str, calls)) == ["1", "2", "7", "plan"]

        assert old.ok("prune", "--older-than", "0s", "--yes")["done"]
        assert old.ok("list", "--kind", "task") == []
    finally:
        new.end()
        old.end()


def test_an_older_node_follows_a_cancelled_batch_and_prevents_a_scheduled_input(tmp_path):
    with mixed_mesh(tmp_path, "0.6.0") as (new, old), mesh.connect(home=new.home) as m:
        m.ask("create", title="One", batch="march", batch_size=2)
        assert new.ok("cancel", "--batch", "march")["batch"] == {"key": "march", "cancelled": 1}
        m.schedule("0 9 * * *", "Digest", key="digest")
        with pytest.raises(mesh.MeshError, match="which old lacks"):
            m.schedule("0 9 * * *", "Digest", key="digest", input=1)
        converge(new, old)
        assert (old.ok("ready"), len(old.ok("trigger", "list"))) == ([], 1)


def test_a_member_that_cannot_read_inputs_is_named(tmp_path):
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        converge(new, old)
        assert "without its input" in new.run("create", "Refund", "--input", "17").stderr
        assert "without its input" not in new.run("create", "Plain").stderr
        checked = new.run("upgrade", "--check")
        assert (checked.returncode, "without its input" in checked.stdout) == (0, True)


#: Refunds two orders, each after its own yes. The first try for each is refused.
RETRYING = """
import pathlib, sys, mesh
home, ledger, option = sys.argv[1], pathlib.Path(sys.argv[2]), sys.argv[3:]
def refund(order):
    lines = ledger.read_text().split()
    is_first = f"refused-{order}" not in lines
    print(f"{'refused' if is_first else 'paid'}-{order}", file=ledger.open("a"), flush=True)
    if is_first:
        raise ConnectionError("no answer")
    return order
def handler(task):
    for order in "AB":
        if task.confirm(f"Refund order {order}?"):
            for _ in range(2):
                try:
                    task.step(f"refund {order}", refund, order)
                    break
                except ConnectionError:
                    pass
with mesh.connect(home=home) as m:
    m.serve(handler, until_empty=True, **dict.fromkeys(option, True))
"""


def run_worker(version, machine, ledger, *option):
    """Serve on the node of *machine* with the SDK of *version*; return what it has printed."""
    environment = os.environ | (release_environment(version) if version != "new" else {})
    command = [sys.executable, "-P", "-c", RETRYING, machine.home, ledger, *option]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("workers", ["new new 0.7.0", "0.7.0 new new"])
@pytest.mark.parametrize("node", ["new", "0.7.0"])
def test_workers_of_two_versions_finish_each_others_task(tmp_path, workers, node):
    (ledger := tmp_path / "ledger").touch()
    with mixed_mesh(tmp_path, "0.7.0") as (new, old):
        machine = new if node == "new" else old
        task = machine.ok("create", "Refunds")["id"]
        *first, last = workers.split()
        for version in (*first, last, last):
            assert run_worker(version, machine, ledger).returncode == 0
            for question in machine.ok("questions"):
                machine.ok("answer", task, "--question", question["id"], "yes")
        shown = machine.ok("show", task)
        converge(new, old)
    paid = [line for line in ledger.read_text().split() if line.startswith("paid")]
    # A worker of 0.7.0 asks again, and calls the refused try again, as it would alone.
    expected = ["paid-A", "paid-B"] if last == "new" else ["paid-A", "paid-A", "paid-B"]
    assert (shown["stage"], paid) == ("done", expected)
    assert len(shown["questions"]) == (2 if last == "new" else 3)


def test_replay_needs_a_new_node_and_names_older_members(tmp_path):
    (ledger := tmp_path / "ledger").touch()
    with mixed_mesh(tmp_path, "0.7.0") as (new, old):
        task = new.ok("create", "Refunds")["id"]
        converge(new, old)
        assert "needs a node of version 0.8.0" in run_worker("new", old, ledger, "replay").stderr
        converge(new, old)
        assert old.ok("show", task)["stage"] == "ready"
        assert "before 0.8.0: old;" in run_worker("new", new, ledger, "replay").stderr


def test_a_withdrawn_question_is_no_answer_and_no_timeout_for_0_7():
    comment = withdrawal_write(b"", ["key"], author="ana at desk")
    program = """
import json, sys
from mesh.features.agents.questions import Reply, Thread, answered_keys
from mesh.features.tasks.step_questions import _answers
comment = json.loads(sys.argv[1])
answer = {"text": comment["text"].removeprefix("Answer: "), "by": comment["author"]}
reply = Reply(answer, is_alone=answered_keys(comment) == ["key"])
for terms in ({}, {"confirmation": True}):
    assert not list(_answers(Thread("key", b"", terms, "0 step", replies=[reply])))
print("key" in answered_keys(comment), comment.get("timed_out"))
"""
    stored = json.dumps(to_json(comment.value))
    assert release_python("-P", "-c", program, stored, release="0.7.0").split() == ["True", "None"]
