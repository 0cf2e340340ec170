"""A message wakes a running `receive` at once, and `linger=` keeps the run. In virtual time."""

import asyncio
import time

import pytest

import mesh
from mesh.testing import Cluster
from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Chats:
    """A worker whose handler notes its runs, and when it has got each message."""

    def __init__(self, cluster, m):
        self.cluster = cluster
        self.m = m
        self.swarm = m.create("Chats", kind="swarm")
        self.runs = []
        self.heard = {}

    def handle(self, task):
        self.runs.append(task.title)
        while (message := task.receive(timeout="1h", default="bye")) != "bye":
            task.step("reply", self.reply, message)
        return "over"

    def reply(self, message):
        self.heard[message] = time.monotonic()
        time.sleep(20 if message.startswith("slow") else 0)

    def serve(self, handler=None, **options):
        options = {"under": "/Chats", "replay": True, "linger": "10s", **options}
        self.cluster.converge()
        self.cluster.start("worker", lambda m: m.serve(handler or self.handle, **options))

    def begin(self, title="Chat", **options):
        task = self.m.create(title, under=self.swarm, **options)
        self.cluster.sleep(1)
        return task

    def say(self, task, message, pause_s=1):
        """Return how long the message has taken; None if it has not arrived within the pause."""
        sent_s = time.monotonic()
        self.m.send(task, message)
        self.cluster.sleep(pause_s)
        return self.heard[message] - sent_s if message in self.heard else None

    def stage(self, task):
        return self.m.show(task).stage

    def outcomes(self, task):
        return [it["outcome"] for it in self.m.show(task)["attempts"]]


@pytest.fixture
def chats():
    with Cluster(["web", "worker"], virtual=True) as cluster, cluster.connect("web") as m:
        yield Chats(cluster, m)


def test_a_lively_conversation_has_one_run_and_then_is_suspended(chats):
    chats.serve()
    task = chats.begin()

    delays = [chats.say(task, f"turn {turn}", pause_s=4) for turn in range(5)]
    assert max(delays) < 0.01
    assert (chats.runs, chats.stage(task)) == (["Chat"], "running")

    chats.cluster.sleep(7)
    assert chats.stage(task) == "waiting"
    assert chats.say(task, "later") is not None
    assert chats.runs == ["Chat"] * 2


@pytest.mark.slow
def test_without_linger_each_message_has_a_run(chats):
    chats.serve(linger=0)
    task = chats.begin()
    chats.say(task, "hello")

    assert (chats.runs, chats.stage(task)) == (["Chat"] * 2, "waiting")


def test_a_message_wakes_a_receive_beside_a_running_step(chats):
    async def wait(incoming):
        chats.heard[await incoming] = time.monotonic()

    async def handler(task):
        await task.step("reply", wait, asyncio.ensure_future(task.receive()))

    chats.serve(handler, linger=0)

    assert chats.say(chats.begin(), "stop") < 0.01


def test_a_lingering_run_takes_no_job_and_waits_for_one_to_go_on(chats):
    chats.serve(jobs=1)
    first, second = chats.begin("First"), chats.begin("Second")

    assert chats.say(second, "slow") is not None
    assert chats.say(first, "hello", pause_s=5) is None
    chats.cluster.sleep(20)
    assert chats.heard["hello"] >= chats.heard["slow"] + 20
    assert chats.runs == ["First", "Second"]


@pytest.mark.parametrize("options", [{}, {"tenant": "acme"}], ids=["agents_max", "tenant"])
@pytest.mark.slow
def test_a_lingering_run_takes_no_slot_and_gives_way_if_there_is_none(chats, options):
    if options:
        chats.m.set_tenants(chats.swarm, running=1)
    else:
        chats.m.update(chats.swarm, set={"agents_max": 1})
    chats.serve(jobs=5)
    first, second = chats.begin("First", **options), chats.begin("Second", **options)

    assert chats.say(second, "slow") is not None
    assert chats.say(first, "hello", pause_s=5) is None
    assert chats.stage(first) != "running"
    chats.cluster.sleep(20)
    assert chats.heard["hello"] >= chats.heard["slow"] + 20


@pytest.mark.parametrize(
    "hold",
    [
        lambda m, task: m.ask("pause", node=task),
        lambda m, task: m.ask("defer", node=task, until="1h"),
        lambda m, _: m.set_budget("/Chats", runs=1),
        lambda m, _: m.set_rate("/Chats", "1/1h"),
    ],
    ids=["pause", "deferral", "budget", "rate"],
)
@pytest.mark.slow
def test_what_would_hold_a_suspended_task_holds_a_lingering_one(chats, hold):
    chats.serve()
    task = chats.begin()
    hold(chats.m, task)
    chats.cluster.sleep(1)

    assert chats.say(task, "hello", pause_s=15) is None
    assert chats.stage(task) != "running"


@pytest.mark.parametrize(("grace", "is_async"), [(0, False), (0, True), ("30s", False)])
def test_a_stop_suspends_a_lingering_run_at_once(chats, grace, is_async):
    async def handler(task):
        await task.receive()

    chats.serve(handler if is_async else None, grace=grace)
    task = chats.begin()
    began_s = time.monotonic()
    chats.cluster.stop("worker")

    assert time.monotonic() - began_s < 0.5
    chats.cluster.converge()
    assert (chats.stage(task), chats.outcomes(task)) == ("waiting", ["released"])


@pytest.mark.slow
def test_a_cancellation_ends_a_lingering_run(chats):
    chats.serve(linger="1h")
    chats.m.cancel(chats.begin())
    chats.cluster.sleep(3)

    with chats.cluster.connect("worker") as m:
        assert m.agents() == []


@pytest.mark.slow
def test_a_lively_conversation_does_not_reach_its_timeout(chats):
    chats.serve()
    task = chats.begin(timeout="30s", retries=0)
    for turn in range(20):
        assert chats.say(task, f"turn {turn}", pause_s=2) is not None

    assert "failed" not in chats.outcomes(task)
    assert 1 < len(chats.runs) < 20


@pytest.mark.slow
def test_a_lively_conversation_has_its_retries_renewed(chats):
    failed = set()

    def reply(message):
        if message.startswith("bad") and message not in failed:
            failed.add(message)
            raise ConnectionError
        chats.heard[message] = 0

    chats.reply = reply
    chats.serve(renew_retries=True, linger="1h", patience=0)
    task = chats.begin(retries=1)
    for turn in range(3):
        assert chats.say(task, f"bad {turn}", pause_s=60) is not None


@pytest.mark.slow
def test_the_timeout_of_a_receive_ends_a_lingering(chats):
    chats.serve(lambda task: task.receive(timeout="3s", default="nothing"))
    task = chats.begin()

    assert chats.m.result(task, timeout_s=2.5) == "nothing"
    assert chats.outcomes(task) == ["done"]


@pytest.mark.slow
def test_a_handler_that_cancels_its_receive_goes_on(chats):
    async def handler(task):
        try:
            await asyncio.wait_for(task.receive(), 2)
        except TimeoutError:
            return "gave up"

    chats.m.update(chats.swarm, set={"agents_max": 1})
    chats.serve(handler)

    assert chats.m.result(chats.begin(), timeout_s=5) == "gave up"


@pytest.mark.parametrize("linger", [0, "10s"])
def test_the_run_that_takes_a_message_links_to_its_sender(chats, spans, linger):  # noqa: F811
    chats.serve(linger=linger)
    task = chats.begin()
    with spans.tracer.start_as_current_span("request"):
        chats.say(task, "hello", pause_s=15)
    chats.say(task, "bye")

    (request,) = spans.named("request")
    *_, taking, last = spans.named("process")
    linked = [[it.context.span_id for it in run.links[1:]] for run in (taking, last)]
    assert linked == [[request.context.span_id], []]


@pytest.mark.slow
def test_an_invalid_linger_is_refused(chats):
    with pytest.raises(mesh.UsageError, match="not a duration"):
        chats.m.serve(chats.handle, under="/", linger="a while")


@pytest.mark.parametrize("hard", [False, True])
@pytest.mark.parametrize("is_own", [False, True], ids=["inherited", "own"])
def test_a_lingering_run_ends_when_its_own_spending_has_used_up_its_tenants_budget(
    chats, hard, is_own
):
    async def handler(task):
        message = await task.receive()
        while True:
            incoming = asyncio.create_task(task.receive())
            try:
                await task.step("reply", reply, task, message)
                message = await incoming
            finally:
                incoming.cancel()

    async def reply(task, message):
        chats.reply(message)
        await asyncio.sleep(0.3)
        await task.spend(cost=0.4)

    chats.m.set_tenants(chats.swarm)
    chats.m.set_budget(chats.swarm, cost=5 if is_own else 1, per="30d", hard=hard, each_tenant=True)
    chats.serve(handler)
    task = chats.begin(tenant="acme")
    for number in range(8):
        chats.say(task, f"message {number}")
        if is_own and number == 2:
            chats.m.set_budget("/Chats/acme", cost=1, per="30d", hard=hard)
            chats.cluster.sleep(1)

    assert len(chats.heard) == 3
