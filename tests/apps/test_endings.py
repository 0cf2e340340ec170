"""A task ends as a whole: with its children, its runs and its `on_failure`."""

import asyncio
import time
from contextlib import contextmanager

import pytest

import mesh
from mesh.core.inputs import Seal
from mesh.features.reporting.waiting import waits
from mesh.replica.state.eviction import prepare_snapshot
from mesh.testing import Cluster
from mesh.worknode.syntax.text import id_bytes

pytestmark = [pytest.mark.full, pytest.mark.integration]


@contextmanager
def serving(app, names=("a",), workers=None):
    with Cluster(list(names), virtual=True, seed=1) as cluster, cluster.connect(names[0]) as m:
        cluster.start(workers or names, lambda m: app.serve(m, jobs=4))
        cluster.sleep("2s")
        yield cluster, m


def why(m, task):
    return " | ".join(str(it["why"]) for it in m.ask("why", node=task))


def family(events, *, is_broken, **options):
    app = mesh.App("Shop")

    @app.handler
    def ship(task: mesh.BlockingTask, order: int) -> None:
        task.step("label", events.append, "label")
        task.sleep("30s", name="collection")
        task.step("send", events.append, "send")

    @app.handler
    def invoice(task: mesh.BlockingTask, order: int) -> None:
        task.sleep("3s", name="draft")
        if is_broken:
            raise mesh.Fail("no tax number")

    @app.handler(retries=1)
    async def sell(task: mesh.Task, order: int) -> None:
        if order == 2:
            await task.restart(1)
        try:
            await asyncio.gather(invoice.run(task, order), ship.run(task, order, **options))
        except mesh.TaskFailed as error:
            raise mesh.Fail(str(error)) from None

    return app, sell, ship


@pytest.mark.parametrize("order", [1, 2], ids=["plain", "restarted"])
def test_a_plain_redrive_lets_cancelled_children_go_on_with_their_steps(order):
    events = []
    is_broken = [True]
    app, sell, _ = family(events, is_broken=is_broken)
    with serving(app) as (cluster, m):
        task = sell.submit(m, order)
        cluster.sleep("50s")
        assert (m.show(task).stage, events) == ("failed", ["label"])
        is_broken.clear()
        m.redrive(task)
        m.result(task, 90)
    assert events == ["label", "send"]


def test_a_retry_cancels_nothing():
    app = mesh.App("Shop")
    events = []

    @app.handler
    async def ship(task: mesh.Task, order: int) -> None:
        events.append("begins")
        await asyncio.sleep(8)

    @app.handler(timeout="5s")
    async def sell(task: mesh.Task, order: int) -> None:
        await ship.run(task, order)

    with serving(app) as (_, m):
        m.result(sell.submit(m, 1), 60)
    assert events == ["begins"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, ["label", "unlabel", "refund"]), ({"key": "o1"}, ["label", "send", "refund"])],
    ids=["own", "keyed"],
)
def test_on_failure_comes_after_the_children_and_their_own(options, expected):
    events = []
    app, sell, ship = family(events, is_broken=True, **options)

    @ship.on_failure
    def unlabel(task: mesh.BlockingTask, order: int, failure: mesh.Failure) -> None:
        time.sleep(5)
        events.append("unlabel")

    @sell.on_failure
    def refund(task: mesh.BlockingTask, order: int, failure: mesh.Failure) -> None:
        events.append("refund")

    with serving(app) as (cluster, m):
        sell.submit(m, 2)
        cluster.sleep("45s")
    assert events == expected


def test_an_expiry_cancels_the_children():
    events = []
    app, sell, _ = family(events, is_broken=False)
    with Cluster(["a"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        task = sell.submit(m, 1, set={"expires_after": "10s"})
        cluster.sleep("5s")
        cluster.stop("a")
        cluster.sleep("20s")
        assert m.show(task).stage == "failed"
        assert [it.stage for it in m.list(handler="ship")] == ["cancelled"]


def editor(events, *, undo_s=None):
    app = mesh.App("Docs")

    @app.handler(retries=0)
    def edit(task: mesh.BlockingTask, seconds: int) -> None:
        events.append(f"{seconds} begins")
        time.sleep(seconds)
        events.append(f"{seconds} ends")

    if undo_s is not None:

        @edit.on_failure
        def undo(task: mesh.BlockingTask, seconds: int, failure: mesh.Failure) -> None:
            time.sleep(undo_s)
            events.append(f"{seconds} is undone")

    return app, edit


def test_a_cancellation_elsewhere_waits_for_the_thread_and_the_undo_even_after_a_restart():
    events = []
    app, edit = editor(events, undo_s=5)
    with serving(app, ("a", "b"), ["b"]) as (cluster, m):
        first, second = edit.submit_many(m, [100, 1], lock="doc")
        cluster.sleep("3s")
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        m.cancel(first)
        cluster.sleep("20s")
        assert "release --force" in why(m, second)
        cluster.kill("a")
        cluster.restart("a")
        cluster.sleep("100s")
    assert events == ["100 begins", "100 ends", "100 is undone", "1 begins", "1 ends"]


@pytest.mark.parametrize("how", ["release", "kill"])
def test_a_hung_thread_holds_its_lock_only_until_it_is_freed_or_its_node_dies(how):
    events = []
    app, edit = editor(events)
    with serving(app, ("a", "b"), ["b"]) as (cluster, m):
        first = edit.submit(m, 300, lock="doc", timeout="3s")
        second = edit.submit(m, 1, lock="doc")
        cluster.sleep("2s")
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        cluster.sleep("70s")
        assert events == ["300 begins"]
        m.ask("release", node=first, force=True) if how == "release" else cluster.kill("b")
        m.result(second, 5 if how == "release" else 65)


def test_removing_the_trigger_frees_a_lock_that_a_hook_without_a_worker_holds():
    events = []
    app, edit = editor(events, undo_s=1)
    later, _ = editor(events)
    with serving(app) as (cluster, m):
        cluster.stop("a")
        cluster.start("a", lambda m: later.serve(m, jobs=4))
        first, second = edit.submit_many(m, [5, 1], lock="doc")
        cluster.sleep("2s")
        m.cancel(first)
        cluster.sleep("20s")
        assert "waits for its lock" in why(m, second)
        m.ask("trigger_remove", node=m.ask("trigger_list")[0]["id"])
        m.result(second, 10)


def test_a_task_that_never_had_its_lock_gets_its_on_failure_at_once():
    events = []
    app, edit = editor(events, undo_s=1)
    with serving(app) as (cluster, m):
        _, second = edit.submit_many(m, [25, 1], lock="doc")
        cluster.sleep("2s")
        m.cancel(second)
        cluster.sleep("30s")
    assert events == ["25 begins", "1 is undone", "25 ends"]


def test_on_failure_runs_below_a_cancelled_swarm_although_the_task_has_a_lock():
    events = []
    app, edit = editor(events, undo_s=1)
    with serving(app) as (cluster, m):
        edit.submit_many(m, [6, 1], lock="doc")
        cluster.sleep("2s")
        m.cancel(app.path)
        cluster.sleep("30s")
    assert sorted(events[1:]) == ["1 is undone", "6 ends", "6 is undone"]
    assert events.index("6 ends") < events.index("6 is undone")


def test_a_redriven_on_failure_waits_for_the_locks_present_holder():
    events = []
    app, edit = editor(events)

    @edit.on_failure
    def undo(task: mesh.BlockingTask, seconds: int, failure: mesh.Failure) -> None:
        if "30 begins" not in events:
            raise mesh.Fail("no backup")
        events.append("undone")

    with serving(app) as (cluster, m):
        first, _ = edit.submit_many(m, [4, 30], lock="doc")
        cluster.sleep("2s")
        m.cancel(first)
        cluster.sleep("20s")
        [hook] = m.list(handler="edit.on_failure")
        m.redrive(hook)
        cluster.sleep("30s")
    assert events == ["4 begins", "4 ends", "30 begins", "30 ends", "undone"]


def test_a_cancelled_holder_keeps_its_lock_through_an_eviction_and_a_restart():
    events = []
    app, edit = editor(events)
    with serving(app, ("a", "b"), ["b"]) as (cluster, m):
        first, _ = edit.submit_many(m, [60, 1], lock="doc")
        cluster.sleep("3s")
        m.cancel(first)
        cluster.sleep("5s")

        async def evict(node):
            await node.request(Seal)
            await node.settled()
            for _ in prepare_snapshot(node.replica.entry_store):
                pass
            await node.request(Seal)
            return id_bytes(first) in node.replica.store.worknodes.finished

        assert cluster._running["a"].call(evict)
        cluster.kill("a")
        cluster.restart("a")
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        cluster.sleep("70s")
    assert events == ["60 begins", "60 ends", "1 begins", "1 ends"]


def test_a_pruning_does_not_bring_an_ended_holder_back():
    events = []
    app, edit = editor(events, undo_s=1)
    with serving(app) as (cluster, m):
        edit.submit(m, 5, lock="doc", timeout="2s")
        cluster.sleep("30s")
        assert events[-1] == "5 is undone"
        cluster.sleep("3h", leap=True)
        m.ask("prune", older_than="1h", yes=True)
        cluster.kill("a")
        cluster.restart("a")
        with cluster.connect("a") as again:
            again.result(edit.submit(again, 1, lock="doc"), 30)


def test_a_cancellation_across_a_split_holds_the_lock_briefly_and_undoes_once():
    events = []
    app, edit = editor(events, undo_s=1)
    with serving(app, ("a", "b"), ["b"]) as (cluster, m):
        first, second = edit.submit_many(m, [200, 1], lock="doc")
        cluster.sleep("3s")
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        cluster.partition("a", "b")
        m.cancel(first)
        m.result(second, 100)
        cluster.heal()
        cluster.sleep("60s")
        m.result(edit.submit(m, 2, lock="doc"), 200)
    assert events.count("200 is undone") == 1
    assert events.index("200 is undone") < events.index("1 begins")


def test_an_archived_holder_keeps_its_lock_while_its_thread_runs():
    events = []
    app, edit = editor(events)
    with serving(app) as (cluster, m):
        first, second = edit.submit_many(m, [40, 1], lock="doc")
        cluster.sleep("3s")
        m.archive(first)
        m.result(second, 90)
    assert events == ["40 begins", "40 ends", "1 begins", "1 ends"]


def test_on_failure_may_not_wait_for_a_task_with_its_own_lock():
    events = []
    app, edit = editor(events)

    @edit.on_failure
    def undo(task: mesh.BlockingTask, seconds: int, failure: mesh.Failure) -> None:
        with pytest.raises(mesh.UsageError, match="holds the lock"):
            edit.run(task, 1, lock="doc")
        events.append("refused")

    with serving(app) as (cluster, m):
        edit.submit(m, 4, lock="doc", timeout="2s")
        cluster.sleep("20s")
    assert events == ["4 begins", "4 ends", "refused"]


def test_a_redrive_skips_a_task_whose_child_has_been_undone():
    events = []
    is_broken = [True]
    app, sell, ship = family(events, is_broken=is_broken)

    @ship.on_failure
    def unlabel(task: mesh.BlockingTask, order: int, failure: mesh.Failure) -> None:
        events.append("unlabel")

    with serving(app) as (cluster, m):
        task = sell.submit(m, 1)
        cluster.sleep("30s")
        is_broken.clear()
        with pytest.raises(mesh.Precondition, match="or a child"):
            m.redrive(task)
        assert m.show(task)["wait"]["needs_fresh_start"]
        m.redrive(task, fresh=True)
        m.result(task, 90)
    assert events == ["label", "unlabel", "label", "send"]


def test_a_child_that_a_person_brings_back_goes_on_without_its_failed_parent():
    events = []
    app, sell, _ = family(events, is_broken=True)
    with serving(app) as (cluster, m):
        task = sell.submit(m, 1)
        cluster.sleep("10s")
        (child,) = m.list(handler="ship")
        assert child.stage == "cancelled"
        m.redrive(child, resume=True)
        m.update(task, set={"title": "Looked at"})
        m.result(child, 60)
    assert events == ["label", "send"]


def test_a_cancelled_childs_once_call_finishes_first_and_an_unknown_one_is_named():
    app = mesh.App("Shop")
    events = []

    @mesh.step(once=True, name="charge {card}")
    async def charge(card: str) -> None:
        await asyncio.sleep(8)
        if card == "amex":
            raise ConnectionResetError
        events.append(f"charged {card}")

    @app.handler
    async def pay(task: mesh.Task, card: str) -> None:
        await charge(card)

    @app.handler
    async def sell(task: mesh.Task, card: str) -> None:
        await pay.run(task, card)

    @sell.on_failure
    async def refund(task: mesh.Task, card: str, failure: mesh.Failure) -> None:
        events.append((card, failure.unknown_calls))

    with serving(app) as (cluster, m):
        cluster.sleep("10s")
        for card in ("visa", "amex"):
            task = sell.submit(m, card)
            cluster.sleep("2s")
            m.cancel(task)
            cluster.sleep("20s")
    assert events == ["charged visa", ("visa", ()), ("amex", ('charge(card="amex")',))]


def causes(m):
    return {it["code"]: it for it in m.ask("report")["causes"]}


def test_the_report_names_a_hung_thread_and_asks_for_a_person_in_the_end(monkeypatch):
    monkeypatch.setattr(waits, "LASTING_MS", 30_000)
    app, edit = editor([], undo_s=1)
    with serving(app) as (cluster, m):
        first, second = edit.submit_many(m, [300, 1], lock="doc")
        cluster.sleep("2s")
        assert [it["id"] for it in causes(m)["locked"]["tasks"]] == [second]
        m.cancel(first)
        cluster.sleep("20s")
        cause = causes(m)["ending"]
        assert (cause["count"], cause["needs_person"]) == (2, False)
        assert all(f"release --force {first[:8]}" in it["message"] for it in cause["tasks"])
        cluster.sleep("20s")
        assert causes(m)["ending"]["needs_person"]


def test_a_task_that_has_been_undone_needs_no_person_and_is_pruned_everywhere():
    app, edit = editor([], undo_s=1)
    with serving(app, ("a", "b")) as (cluster, m), cluster.connect("b") as other:
        edit.submit(m, 3, timeout="1s")
        cluster.sleep("25s")
        assert (causes(m)["failed"]["count"], causes(m)["failed"]["needs_person"]) == (1, False)
        m.ask("prune", older_than="2s", yes=True)
        cluster.sleep("20s")
        assert m.list(kind="task") == other.list(kind="task") == []


def test_hung_threads_fill_only_their_own_tenants_slots():
    events = []
    app, edit = editor(events)
    with serving(app) as (cluster, m):
        m.set_tenants(app.swarm(m), running=2)
        edit.submit_many(m, [300] * 6, tenant="globex", timeout="1s")
        cluster.sleep("30s")
        assert events == ["300 begins"] * 2
        m.result(edit.submit(m, 1, tenant="hooli"), 5)
