"""`redrive --from` and `--resume` pay only for the steps that they name."""

from collections import Counter

import pytest

import mesh
from mesh.worknode.resumption import rewinds
from mesh.worknode.resumption.steps import all_steps
from mesh.worknode.syntax.text import id_bytes
from tests.deployments.desk import open_desk
from tests.mesh.api.sdk.streams import Page

pytestmark = pytest.mark.full
ENDS = ("done", "failed", "cancelled")


def digest(desk, end="done", size=1):
    """Return a handler with three steps, which then ends its task as *end* says."""

    def handler(task):
        steps = [desk.step(task, name, name * size) for name in ("hear", "sum", "mail")]
        if end == "failed":
            raise mesh.Fail("declined")
        if end == "cancelled":
            task.receive()
        return len(steps)

    return handler


def ended(desk, end, handler=None, **options):
    task = desk.create(**options)
    desk.serve(handler or digest(desk, end))
    if end == "cancelled":
        desk.m.cancel(task)
    assert desk.outcome(task)[0] == end
    return task


@pytest.mark.parametrize("end", ENDS)
def test_the_steps_before_the_named_one_stay_paid(desk, end):
    task = ended(desk, end)
    assert [it.id for it in desk.m.redrive(task, from_step="sum")] == [task.id]
    assert [step["name"] for step in desk.m.show(task)["steps"]] == ["hear"]
    desk.serve(digest(desk))
    assert (desk.paid, desk.outcome(task)) == ({"hear": 1, "sum": 2, "mail": 2}, ("done", []))
    desk.m.redrive(task, from_step="mail")
    desk.serve(digest(desk))
    assert desk.paid == {"hear": 1, "sum": 2, "mail": 3}


def test_a_resumed_task_repeats_nothing_however_often_it_is_cancelled(desk):
    task = ended(desk, "cancelled")
    for _ in range(2):
        desk.m.redrive(task, resume=True)
        desk.m.cancel(task)
    desk.m.redrive(task, resume=True)
    desk.m.send(task, 1)
    desk.serve(digest(desk, "cancelled"))
    assert (set(desk.paid.values()), desk.outcome(task)) == ({1}, ("done", []))


WAYS_BACK = {
    "reopen": lambda m, task: m.reopen(task, reason="By mistake"),
    "pending": lambda m, task: m.set_status(task, "pending"),
    "blocked": lambda m, task: [m.set_status(task, it) for it in ("blocked", "pending")],
}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("way", WAYS_BACK)
def test_every_way_back_from_a_cancellation_keeps_the_steps(desk, way, restarts):
    def handler(task):
        if restarts and not task.input:
            desk.step(task, "first part", 1)
            task.restart(1)
        return digest(desk, "cancelled")(task)

    task = ended(desk, "cancelled", handler)
    WAYS_BACK[way](desk.m, task)
    desk.m.cancel(task)
    WAYS_BACK[way](desk.m, task)
    desk.m.send(task, 1)
    desk.serve(handler)
    assert (set(desk.paid.values()), desk.outcome(task)) == ({1}, ("done", []))


def test_an_update_of_a_cancelled_task_has_only_the_effect_that_it_names(desk):
    task = ended(desk, "cancelled")
    with pytest.raises(mesh.UsageError):
        desk.m.update(task, set={"status": "pending", "priority": "whenever"})
    assert desk.m.set_status(task, "cancelled").stage == "cancelled"
    assert desk.m.set_status(task, "blocked").status == "blocked"


def test_the_children_of_a_map_keep_their_steps_when_their_swarm_is_reopened(desk):
    def handler(task):
        if task.input is None:
            return task.map("orders", [1], under=orders)
        return digest(desk, "cancelled")(task)

    orders = desk.m.create("Orders", kind="swarm")
    desk.create()
    desk.cluster.start("a", lambda m: m.serve(handler, under="/", jobs=2))
    desk.cluster.sleep(5)
    [child] = desk.m.list(under=orders, kind="task")
    desk.m.cancel(desk.swarm)
    desk.cluster.sleep(15)
    assert desk.m.show(child).stage == "cancelled"
    desk.m.reopen(desk.swarm)
    desk.cluster.sleep(15)
    desk.m.send(child, 1)
    desk.cluster.sleep(15)
    assert (set(desk.paid.values()), desk.m.show(child).stage) == ({1}, "done")


@pytest.mark.parametrize("end", ["done", "cancelled"])
def test_steps_that_a_reopening_has_discarded_do_not_come_back(desk, end):
    task = ended(desk, end)
    desk.m.reopen(task) if end == "done" else desk.m.redrive(task, fresh=True)
    desk.m.cancel(task)
    desk.m.redrive(task, resume=True)
    desk.serve(digest(desk))
    assert set(desk.paid.values()) == {2}


@pytest.mark.parametrize(
    ("end", "options", "error", "words"),
    [
        ("done", {"from_step": "summ"}, mesh.NotFound, "no step 'summ'"),
        ("done", {"from_step": ""}, mesh.NotFound, "no step"),
        ("done", {"resume": True}, mesh.Precondition, "not cancelled"),
        ("failed", {"resume": True}, mesh.Precondition, "not cancelled"),
        ("failed", {"from_step": "sum", "fresh": True}, mesh.UsageError, "exclude"),
    ],
)
def test_a_refusal_changes_nothing(desk, end, options, error, words):
    task = ended(desk, end)
    before = desk.m.show(task)
    with pytest.raises(error, match=words):
        desk.m.redrive(task, **options)
    assert desk.m.show(task) == before


def test_an_open_or_archived_task_and_the_whole_mesh_are_refused(desk):
    task = desk.create()
    with pytest.raises(mesh.Precondition, match="has not ended"):
        desk.m.redrive(task, from_step="sum")
    with pytest.raises(mesh.UsageError, match="every cancelled task"):
        desk.m.ask("redrive", resume=True)
    desk.m.archive(task)
    with pytest.raises(mesh.Precondition, match="archived"):
        desk.m.redrive(task, resume=True)


def test_a_yes_is_asked_for_again_and_other_answers_stay(desk):
    def refund(task):
        city = task.ask("Which city?", again=True)
        if task.confirm("Refund?"):
            desk.step(task, "pay")
        desk.step(task, "mail")
        return city

    task = desk.create()
    for _ in range(2):
        desk.serve(refund)
        desk.answer_all()
    desk.serve(refund)
    for step, payments in (("mail", 1), ("pay", 2)):
        desk.m.redrive(task, from_step=step)
        desk.serve(refund)
        assert (desk.paid["pay"], desk.answer_all()) == (1, ["Refund?"])
        desk.serve(refund)
        assert (desk.paid["pay"], desk.outcome(task)) == (payments, ("done", []))


def test_messages_after_the_step_are_read_again(desk):
    def handler(task):
        first = task.receive()
        desk.step(task, "sum")
        return first, task.receive()

    task = desk.create()
    for message in "ab":
        desk.m.send(task, message)
    desk.serve(handler)
    desk.m.redrive(task, from_step="sum")
    desk.serve(handler)
    assert (desk.result(task), desk.outcome(task)) == (["a", "b"], ("done", []))


def test_an_inner_step_keeps_its_siblings_and_an_outer_one_repeats_them(desk):
    def handler(task):
        return task.step("book", digest(desk), task)

    task = ended(desk, "done", handler)
    desk.m.redrive(task, from_step="book / mail")
    desk.serve(handler)
    assert desk.paid == {"hear": 1, "sum": 1, "mail": 2}
    desk.m.redrive(task, from_step="book")
    desk.serve(handler)
    assert (desk.paid, desk.outcome(task)) == ({"hear": 2, "sum": 2, "mail": 3}, ("done", []))


def test_an_error_that_has_ended_its_run_is_not_revived(desk):
    def handler(task, divisor=1):
        try:
            return task.step("divide", lambda: 1 / divisor)
        finally:
            desk.step(task, "clean up")

    task = ended(desk, "failed", lambda task: handler(task, 0), retries=0)
    desk.m.redrive(task, from_step="clean up")
    desk.serve(handler)
    assert (desk.result(task), desk.paid) == (1, {"clean up": 2})


def test_a_patch_before_the_step_is_decided_again(desk):
    def new(task):
        desk.step(task, "hear")
        if task.patched("fee"):
            desk.step(task, "fee")
        return desk.step(task, "sum"), desk.step(task, "mail")

    task = ended(desk, "done")
    desk.m.redrive(task, from_step="mail")
    desk.serve(new)
    assert desk.paid["fee"] == 0
    desk.m.redrive(task, from_step="sum")
    desk.serve(new)
    desk.m.redrive(task, from_step="mail")
    desk.serve(new)
    assert (desk.paid["fee"], desk.outcome(task)) == (1, ("done", []))


def test_a_task_that_has_outlived_its_lifetime_runs(desk):
    task = ended(desk, "cancelled", set={"expires_after": "1m"})
    desk.cluster.sleep(120)
    desk.m.redrive(task, resume=True)
    desk.serve(digest(desk))
    assert desk.outcome(task) == ("done", [])


def test_many_tasks_are_the_failed_ones_that_have_the_step(desk):
    done = ended(desk, "done")
    failed = [ended(desk, "failed") for _ in range(2)]
    early = ended(desk, "failed", lambda task: 1 / 0, retries=0)
    assert {it.id for it in desk.m.redrive("/Shop", from_step="mail")} == {it.id for it in failed}
    assert [desk.outcome(it)[0] for it in (done, early)] == ["done", "failed"]


@pytest.mark.slow
def test_a_cancelled_batch_is_resumed_in_several_entries(desk):
    waiting = digest(desk, "cancelled")
    desk.cluster.start("a", lambda m: list(m.map(range(120), under="/Shop", key="march")))
    desk.cluster.sleep(2)
    desk.cluster.stop("a")
    desk.serve(waiting, 20)
    desk.m.ask("cancel", batch="march")
    assert len(desk.m.redrive(batch="march", resume=True)) == 120
    desk.serve(digest(desk), 20)
    assert set(desk.paid.values()) == {120}
    assert len(desk.m.list(batch="march", status="completed")) == 120


def test_resuming_keeps_the_children_and_their_steps(desk):
    def handler(task):
        if task.input is None:
            return task.map("each", ["quick", "slow", "bad"], under="/Shop", retries=0)
        desk.step(task, task.input)
        if task.input == "bad" and not is_fixed:
            raise mesh.Fail("bad")
        if task.input == "slow" and not is_fixed:
            task.receive()
        return task.input

    is_fixed = False
    task = ended(desk, "cancelled", handler)
    is_fixed = True
    desk.m.redrive(task, resume=True)
    desk.serve(handler, 20)
    assert (desk.result(task), set(desk.paid.values())) == (["quick", "slow", "bad"], {1})
    desk.m.redrive(task, from_step="each")
    desk.serve(handler, 20)
    assert set(desk.paid.values()) == {2}


@pytest.mark.parametrize("end", ENDS)
def test_a_restarted_task_goes_on_in_its_last_part(desk, end):
    def chat(task, end="done", last=2):
        turn = task.input or 0
        if turn > last:
            return [turn, task.receive()]
        task.step("read", lambda *_: desk.pay(f"read {turn}"), task.id, task.receive())
        if turn == 2:
            digest(desk, end)(task)
        return task.restart(turn + 1) if turn < 2 or last > 2 else turn

    task = desk.create()
    for number in range(3):
        desk.m.send(task, number)
    desk.serve(lambda task: chat(task, end))
    if end == "cancelled":
        desk.m.cancel(task)
    desk.m.redrive(task, from_step="mail")
    desk.serve(chat)
    assert (desk.result(task), desk.outcome(task)) == (2, ("done", []))
    assert desk.paid - Counter(set(desk.paid)) == {"mail": 1}

    # It can restart again, and a reopening still begins with the first input.
    desk.m.redrive(task, from_step="mail")
    for number in (3, 4):
        desk.m.send(task, number)
    desk.serve(lambda task: chat(task, last=3))
    assert desk.result(task) == [4, 4]
    desk.m.reopen(task)
    desk.serve(chat)
    assert desk.paid["read 0"] == 2


def test_a_reader_ends_with_the_kept_and_the_new_items(desk):
    def handler(task, take="old"):
        task.emit("Hello. ")
        task.confirm("Go on?")
        for name in ("first", "second"):
            task.step(name, task.emit, f"{take if name == 'second' else 'a'} {name}. ")

    task = desk.create()
    desk.serve(handler)
    desk.answer_all()
    desk.serve(handler)
    page = Page().read(desk.m, task)
    desk.m.redrive(task, from_step="second")
    desk.serve(lambda task: handler(task, "new"))
    desk.answer_all()
    desk.serve(lambda task: handler(task, "new"))
    for reader in (page, Page()):
        assert reader.read(desk.m, task).text == "Hello. a first. new second. "


def test_the_copy_counts_from_the_entry_that_reopens_the_task(desk):
    async def first_record(node):
        steps = all_steps(node.replica, id_bytes(task.id))
        return next((era, step) for era, step in steps if step.name == "redrive")

    task = ended(desk, "done", digest(desk, size=100_000))
    desk.m.redrive(task, from_step="mail")
    era, step = desk.cluster._thread("a").call(first_record)
    assert step.hlc == int(era, 16)
    desk.serve(digest(desk))
    assert desk.paid == {"hear": 1, "sum": 1, "mail": 2}


@pytest.mark.parametrize("end", ENDS)
def test_a_copy_that_breaks_off_loses_no_step(desk, end, monkeypatch):
    def breaking(*arguments, batches=rewinds.copy_batches):
        yield next(batches(*arguments))
        raise mesh.Unavailable("the disk is full")

    task = ended(desk, end)
    before = desk.m.show(task)["steps"]
    with monkeypatch.context() as patch:
        patch.setattr(rewinds, "copy_batches", breaking)
        with pytest.raises(mesh.Unavailable):
            desk.m.redrive(task, from_step="mail")
    assert (desk.outcome(task)[0], desk.m.show(task)["steps"]) == (end, before)
    desk.m.redrive(task, from_step="mail")
    desk.serve(digest(desk))
    assert desk.paid == {"hear": 1, "sum": 1, "mail": 2}


def test_both_sides_of_a_split_may_resume_one_task():
    with open_desk("ab") as desk, desk.cluster.connect("b") as on_b:
        task = ended(desk, "cancelled")
        desk.cluster.converge()
        desk.cluster.partition("b")
        for session in (desk.m, on_b):
            session.redrive(task, resume=True)
            desk.cluster.sleep(1)
        desk.cluster.heal()
        desk.cluster.converge()
        desk.m.send(task, 1)
        desk.serve(digest(desk, "cancelled"), 30)
        assert (set(desk.paid.values()), desk.outcome(task)) == ({1}, ("done", []))


def test_a_cancellation_from_the_other_side_of_a_split_loses_no_step():
    def handler(task):
        desk.step(task, "hear")
        if task.attempt == 1:
            # To renew the retries, the next wait queues the task again. That is no reopening.
            raise ConnectionError
        task.sleep(2)
        desk.step(task, "sum")
        task.receive()

    with open_desk("ab") as desk, desk.cluster.connect("b") as on_b:
        task = desk.create()
        desk.cluster.converge()
        desk.cluster.partition("b")
        on_b.cancel(task)
        desk.serve(handler, 30, renew_retries=True)
        desk.cluster.heal()
        desk.cluster.converge()
        desk.cluster.sleep(5)
        assert (desk.paid, desk.outcome(task)[0]) == ({"hear": 1, "sum": 1}, "cancelled")
        desk.m.redrive(task, resume=True)
        desk.m.send(task, 1)
        desk.serve(handler, 30)
        assert (desk.paid, desk.outcome(task)[0]) == ({"hear": 1, "sum": 1}, "done")
