"""`task.restart` on one node: a task goes on in parts, and stays one task for everything else."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest

import mesh
from mesh.features.runs import messages
from mesh.testing import Cluster
from tests.mesh.api.sdk.waiter import Waiter, first_of
from tests.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def cluster():
    with Cluster(["a"]) as running:
        yield running


@pytest.fixture(scope="module")
def node_home(cluster):
    return cluster.home("a")


@pytest.fixture
def waiter(cluster, m):
    return Waiter(cluster, m, input=[])


async def chat(task):
    """Restart after every two messages, and return all of them at `bye`."""
    got = list(task.input)
    for _ in range(2):
        message = await task.receive()
        if message == "bye":
            return got
        got.append(message)
    await task.restart(got)
    raise AssertionError("restart has returned")


def restarted(waiter):
    """Bring the task into its second part, and return that part's id."""
    waiter.send(1, 2, 3, 4)
    waiter.run(chat)
    assert waiter.shown["part"]["number"] == 2
    return waiter.shown["part"]["id"]


def await_status(m, task, status):
    assert m.ask("wait", node=task, seconds=20, **{"for": status})["reached"]


def test_each_part_has_a_new_input_and_no_steps_under_one_address(m, waiter):
    m.update(waiter.task, set={"description": "for Ana", "part": "engine"})
    runs = []

    def count(task):
        number = len(task.input)
        task.step("charge", runs.append, (number, task.id, task.address, task.token))
        assert (task.title, task["parent"]) == ("Order", waiter.swarm)
        assert (task["fields"]["description"], task["fields"]["part"]) == ("for Ana", "engine")
        if number < 3:
            task.restart([*task.input, number])
        return task.input

    m.serve(count, under=waiter.swarm, replay=True, until_empty=True)

    numbers, ids, addresses, tokens = zip(*runs, strict=True)
    assert waiter.outcome == ([0, 1, 2], [])
    assert numbers == (0, 1, 2, 3)
    assert set(addresses) == {ids[0]} == {waiter.task.id}
    assert len(set(ids)) == 4
    assert sorted(set(tokens)) == list(tokens)
    assert m.ask("report", node=waiter.swarm)["usage"]["runs"] == 4


def test_a_synchronous_block_of_work_restarts_and_passes_its_result_on(m, waiter):
    for task in m.work(under=waiter.swarm, until_empty=True):
        with task:
            if len(task.input) < 2:
                task.restart([*task.input, "again"])
            task.result = {"text": "long\n" * 1_000}

    assert waiter.outcome == ({"text": "long\n" * 1_000}, [])


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_messages_arrive_once_and_in_order_whenever_they_are_sent(m, waiter, backend):
    waiter.send(0, 1, 2, 3, 4)
    for number in range(5, 9):
        waiter.run(chat, backend)
        m.send(waiter.shown["part"]["id"] if number % 2 else waiter.task, number)
    waiter.send("bye", "late")
    waiter.run(chat, backend)

    assert waiter.outcome == (list(range(9)), ["unread_message"])
    assert "late" in waiter.shown["flags"][0]["message"]


def test_a_key_stays_spent_across_restarts(m, waiter):
    for number in range(7):
        assert m.send(waiter.task, number, key=f"k{number}")
        waiter.run(chat)

    assert not any(m.send(waiter.task, number, key=f"k{number}") for number in range(7))


def test_messages_that_earlier_parts_have_read_leave_room(m, waiter, monkeypatch):
    monkeypatch.setattr(messages, "MESSAGES_MAX", 3)
    waiter.send(1, 2, 3)
    with pytest.raises(mesh.Precondition) as refusal:
        waiter.send(4)
    waiter.run(chat)
    waiter.send(4, 5)

    assert "task.restart" in refusal.value.hint
    with pytest.raises(mesh.Precondition):
        waiter.send(6)


def test_the_message_of_a_receive_that_lost_a_race_reaches_the_next_part(waiter):
    async def handler(task):
        if task.input:
            return await task.receive(timeout=0)
        await first_of(message=task.receive(), nothing=asyncio.sleep(0))
        return await task.restart(["raced"])

    waiter.send("kept")
    waiter.run(handler)

    assert waiter.outcome == ("kept", [])


def test_dependants_wait_for_the_last_part(m, waiter):
    dependant = m.create("Ship", set={"depends_on": waiter.task.id})
    restarted(waiter)
    assert m.show(dependant).stage == "waiting"

    waiter.send("bye")
    waiter.run(chat)

    assert m.show(dependant).stage == "ready"


@pytest.mark.parametrize("under", ["id", "address"])
def test_a_part_waits_for_the_subtasks_of_earlier_ones(m, waiter, under):
    async def handler(task):
        if len(task.input) == 1:
            await task.session.create("Subtask", under=getattr(task, under))
        return "done" if len(task.input) == 2 else await task.restart([*task.input, 1])

    order = []

    async def any_task(task):
        order.append(task.title)
        return "sub" if task.title == "Subtask" else await handler(task)

    m.serve(any_task, under=waiter.swarm, until_empty=True)

    assert order == ["Order", "Order", "Subtask", "Order"]
    assert waiter.outcome == ("done", [])


@pytest.mark.parametrize("by", ["address", "part"])
def test_a_cancellation_ends_the_task_and_its_part(m, waiter, by):
    part = restarted(waiter)

    m.cancel(part if by == "part" else waiter.task)

    assert (waiter.shown.stage, m.show(part).stage) == ("cancelled", "cancelled")
    with pytest.raises(mesh.Precondition):
        waiter.send(5)


@pytest.mark.parametrize(("edited", "other"), [("address", "part"), ("part", "address")])
def test_a_status_that_is_set_by_hand_reaches_the_other_one(m, waiter, edited, other):
    ids = {"part": restarted(waiter), "address": waiter.task.id}

    m.update(ids[edited], set={"status": "cancelled"})

    assert m.show(ids[other]).stage == "cancelled"
    await_status(m, ids[other], "cancelled")


def test_a_cancelled_task_begins_afresh_with_its_first_input_and_all_messages(m, waiter):
    restarted(waiter)
    waiter.send(5)
    m.cancel(waiter.task)
    m.redrive(waiter.task, fresh=True)
    assert "part" not in waiter.shown
    waiter.send("bye")
    waiter.run(chat)

    assert waiter.outcome == ([1, 2, 3, 4, 5], [])


@pytest.mark.parametrize(
    ("operation", "options", "charges"),
    [("redrive", {}, 1), ("redrive", {"fresh": True}, 2), ("reopen", {}, 2)],
)
def test_a_failed_part_fails_its_task_and_runs_again_with_it(
    m, waiter, operation, options, charges
):
    calls = []
    faults = [ConnectionError("down")]

    async def handler(task):
        if not task.input:
            await task.restart(["second"])
        await task.step("charge", calls.append, 1)
        if faults:
            raise faults.pop()
        return task.input

    waiter.run(handler, patience=0)
    with pytest.raises(mesh.TaskFailed, match="down"):
        m.result(waiter.task, timeout_s=0)
    assert (waiter.shown.status, waiter.shown["wait"]["code"]) == ("failed", "failed")
    assert [it["id"] for it in m.ask("report", node=waiter.swarm)["failed"]] == [waiter.task.id]

    m.ask(operation, node=waiter.task.id, **options)
    waiter.run(handler)

    assert waiter.outcome == (["second"], [])
    assert len(calls) == charges


def test_a_question_of_a_part_is_answered_at_the_address_and_asked_anew_in_the_next(m, waiter):
    async def handler(task):
        if len(task.input) == 3:
            return task.input
        return await task.restart([*task.input, await task.confirm("Go on?")])

    for word in ("yes", "no", "yes"):
        waiter.run(handler)
        assert waiter.shown.stage == "needs_answer"
        m.answer(*m.questions(under=waiter.task), word)
    waiter.run(handler)

    assert waiter.outcome == ([True, False, True], [])


def test_an_edit_a_pause_and_a_deferral_of_the_address_apply_to_its_part(m, waiter):
    part = restarted(waiter)
    waiter.send(5)

    m.update(waiter.task, set={"max_retries": 7}, add={"skills": "gpu"})
    m.ask("pause", node=waiter.task.id)
    assert waiter.shown.stage == "paused"
    m.ask("resume", node=waiter.task.id)
    m.ask("defer", node=waiter.task.id, until="2d")
    assert waiter.shown.stage == "waiting"

    fields = m.show(part)["fields"]
    assert (fields["max_retries"], fields["skills"]) == (7, ["gpu"])


def test_no_command_worker_is_given_a_part_or_its_address(m, waiter):
    restarted(waiter)
    waiter.send(5)

    assert waiter.shown.stage == "ready"
    assert m.ask("ready", claim=True, under=waiter.swarm) is None
    assert m.ask("worker_claim", under=waiter.swarm, until_empty=True)["empty"]


def test_a_map_gets_the_results_of_tasks_that_restart(m, waiter):
    children = m.create("Children", kind="swarm")

    def handler(task):
        if task.title == "Order":
            return task.map("double", [1, 2], under=children)
        return task.input * 2 if task.input >= 10 else task.restart(task.input * 10)

    with ThreadPoolExecutor() as pool:
        parent = pool.submit(m.serve, handler, under=waiter.swarm, until_empty=True)
        while not parent.done():
            m.serve(handler, under=children, until_empty=True)

    assert waiter.outcome == ([20, 40], [])


def test_a_later_part_keeps_the_timeout(m, waiter):
    async def handler(task):
        return await anyio.sleep_forever() if task.input else await task.restart([1])

    m.update(waiter.task, set={"max_duration": "2s"})
    waiter.run(handler, patience=0)

    assert waiter.shown.stage == "failed"
    assert waiter.shown["part"]["number"] == 1


def test_a_cancellation_stops_the_run_of_a_part(m, waiter):
    async def handler(task):
        if not task.input:
            await task.restart([1])
        await task.session.cancel(task.address)
        await anyio.sleep_forever()

    waiter.run(handler)

    assert waiter.shown.stage == "cancelled"


def test_a_person_can_finish_a_task_that_waits_in_a_part(m, waiter):
    part = restarted(waiter)

    m.ask("done", node=waiter.task.id, result="by hand")

    assert waiter.outcome == ("by hand", [])
    assert m.show(part).stage == "done"


def test_a_person_can_release_a_part_and_override_its_failure(m, waiter):
    part = restarted(waiter)
    m.ask("claim", node=part, session="holder")
    m.ask("release", node=waiter.task.id, force=True)
    m.ask("claim", node=part)
    m.ask("fail", node=waiter.task.id, reason="no card")
    assert waiter.shown.stage == "failed"

    m.ask("done", node=waiter.task.id, result="paid in cash", override="by phone")

    assert m.result(waiter.task, timeout_s=0) == "paid in cash"
    wait_until(lambda: m.show(part).status == "cancelled", "the part's cancellation")


def test_a_persons_message_that_no_handler_reads_flags_the_task_once(m, waiter):
    restarted(waiter)
    m.ask("tell", to=waiter.task.id, text="Be brief")
    waiter.send(5, 6, 7, 8, "bye")
    waiter.run(chat)

    flagged = m.ask("report", node=waiter.swarm)["flagged"]
    assert [it["id"] for it in flagged] == [waiter.task.id]


# -- one task for limits and gates ----------------------------------------------------------------


def test_only_the_final_result_passes_a_gate(m, waiter):
    m.ask("gate_add", name="look", human=True, on=waiter.swarm)
    restarted(waiter)
    assert waiter.shown.stage == "waiting"
    waiter.send("bye")
    waiter.run(chat)
    assert waiter.shown.stage == "review"
    assert m.ask("gate_list", on=waiter.swarm)["unattested"] == []

    m.ask("review", node=waiter.task.id, approve=True)

    assert waiter.outcome == ([1, 2, 3, 4], [])


def test_a_part_cannot_be_marked_as_completed_to_get_past_a_gate(m, waiter):
    m.ask("gate_add", name="look", human=True, on=waiter.swarm)
    part = restarted(waiter)

    with pytest.raises(mesh.Precondition, match="is completed only with that task"):
        m.update(part, set={"status": "completed"})


def test_quotas_count_a_restarted_task_once_and_on_one_level(m, waiter):
    m.update(waiter.swarm, set={"tasks_max": 2, "depth_max": 2})
    part = restarted(waiter)

    m.create("A subtask", under=part)

    with pytest.raises(mesh.BackPressure, match="has 2 open tasks"):
        m.create("One too many", under=waiter.swarm)


@pytest.mark.parametrize("owner", ["task", "swarm"])
def test_a_lifetime_counts_from_the_creation_of_the_address(m, waiter, owner):
    m.update(getattr(waiter, owner), set={"expires_after": "10h"})
    waiter.wait(hours=6)
    restarted(waiter)
    waiter.send("bye")
    assert waiter.shown.stage == "ready"

    waiter.wait(hours=5)
    assert waiter.shown.stage == "failed"

    m.ask("redrive", node=waiter.task.id)
    waiter.run(chat)
    assert waiter.outcome == ([1, 2, 3, 4], [])


def test_a_limit_per_task_adds_up_the_parts(m, waiter):
    m.set_budget(waiter.swarm, cost=100, hard=True, per_task=3)
    calls = []

    def handler(task):
        if len(task.input) == 5:
            return "done"
        task.step("ask", lambda: calls.append(1) or task.spend(1))
        return task.restart([*task.input, 1])

    m.serve(handler, under=waiter.swarm, replay=True, until_empty=True)
    assert (len(calls), waiter.shown.stage) == (3, "ready")
    assert waiter.shown["wait"]["code"] == "whole_budget"

    m.ask("resume", node=waiter.task.id)
    m.serve(handler, under=waiter.swarm, replay=True, until_empty=True)
    assert (len(calls), waiter.outcome) == (5, ("done", []))


def test_a_result_is_passed_on_although_the_last_run_has_used_up_the_budget(m, waiter):
    m.set_budget(waiter.swarm, runs=2, hard=True)

    m.serve(lambda task: task.input or task.restart([1]), under=waiter.swarm, until_empty=True)

    assert waiter.outcome == ([1], [])


# -- refusals -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("characters", "stage"), [(63_998, "done"), (63_999, "failed")])
def test_an_input_has_a_limit(waiter, characters, stage):
    async def handler(task):
        return len(task.input) or await task.restart("x" * characters)

    waiter.run(handler, patience=0)

    assert waiter.shown.stage == stage
    if stage == "failed":
        assert "64,001 bytes, and the limit is 64,000" in waiter.shown["wait"]["message"]


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        (lambda task: task.restart({1, 2}), "task.restart: its input"),
        (lambda task: task.step("again", task.restart), "inside step 'again'"),
    ],
)
def test_a_wrong_call_fails_the_task_with_its_reason(waiter, call, reason):
    async def handler(task):
        await call(task)

    waiter.run(handler, patience=0)

    assert reason in waiter.shown["wait"]["message"]


def test_an_exclusive_task_cannot_restart(m):
    swarm = m.create("Vault", kind="swarm", set={"exclusive": "always"})
    m.ask("voters_add", who="a", under=swarm.id)
    task = m.create("Pay", under=swarm)

    m.serve(lambda task: task.restart(), under=swarm, until_empty=True, patience=0)

    with pytest.raises(mesh.TaskFailed, match="is exclusive, so it cannot restart"):
        m.result(task, timeout_s=0)


# -- views ----------------------------------------------------------------------------------------


def test_views_have_one_task_with_its_current_part(m, waiter):
    part = restarted(waiter)
    waiter.send(5)
    waiter.run(chat)

    shown = waiter.shown
    assert (shown["part"]["id"], shown["input_preview"]) == (part, "[1, 2, 3, 4]")
    assert [step["result_preview"] for step in shown["steps"]] == ["5"]
    assert (shown["wait"]["code"], shown["subitems"]) == ("receiving", 0)
    assert m.show(part)["part_of"] == {"address": waiter.task.id, "number": 2}
    for options in ({}, {"kind": "task"}, {"stage": "waiting"}):
        assert [it["id"] for it in m.ask("list", under=waiter.swarm, **options)] == [waiter.task.id]
    assert len(m.list(under=waiter.swarm, kind="subtask")) == 2
    assert len(m.ask("tree", node=waiter.swarm)) == 2
    report = m.ask("report", node=waiter.swarm)
    assert (report["tasks"], report["by_stage"], report["last"]) == (1, {"waiting": 1}, [])
    assert report["finished_work"] == []
    assert sum(m.ask("backlog", under=waiter.swarm).values()) == 1
