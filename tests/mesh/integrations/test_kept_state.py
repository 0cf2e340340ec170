"""`keep=` and `provider=` of PydanticAI and the OpenAI Agents SDK, by what the tools have seen."""

import asyncio
import dataclasses
import inspect
import re
import threading
from collections import Counter
from decimal import Decimal

import pydantic
import pytest

import mesh
from mesh.integrations.kept_state import names_to_keep
from mesh.testing import rehearsals
from tests.manual import page
from tests.mesh.api.sdk import provider
from tests.mesh.integrations import frameworks
from tests.mesh.integrations.desk import cost_of, results
from tests.mesh.integrations.frameworks import OpenAiAgents, PydanticAi, own_event_loop
from tests.mesh.integrations.model import call, plan

pytestmark = pytest.mark.full


class Address(pydantic.BaseModel):
    city: str | None = None
    phone: str | None = None


class Rows(pydantic.RootModel[list[int]]):
    def __iter__(self):
        return iter(self.root)


@dataclasses.dataclass
class Cart:
    total: Decimal = Decimal(100)
    items: list = dataclasses.field(default_factory=list)
    password: str = "swordfish"


class WithDeps:
    """A PydanticAI agent whose *tools* get the shared object as their first argument."""

    def __init__(self, *tools, name="support", **options):
        from pydantic_ai import Agent, RunContext

        from mesh.integrations.pydantic_ai import MeshDurability

        tools = [with_shared(it, RunContext, "deps") for it in tools]
        model = PydanticAi().agent.model
        capabilities = [MeshDurability(**options)]
        self.agent = Agent(model, name=name, tools=tools, capabilities=capabilities)

    async def run(self, prompt, shared):
        return (await self.agent.run(prompt, deps=shared)).output

    def run_sync(self, prompt, shared):
        with own_event_loop():
            return self.agent.run_sync(prompt, deps=shared).output

    async def stream(self, prompt, shared):
        async with self.agent.run_stream(prompt, deps=shared) as result:
            return await result.get_output()


class WithContext:
    """The same for the OpenAI Agents SDK."""

    def __init__(self, *tools, name="support", **options):
        from agents import RunContextWrapper

        tools = [with_shared(it, RunContextWrapper, "context") for it in tools]
        self.inner = OpenAiAgents(*tools, name=name)
        self.options = options

    async def run(self, prompt, shared):
        return await self.inner.run(prompt, context=shared, **self.options)

    def run_sync(self, prompt, shared):
        inner = self.inner
        return inner.runner.run_sync(
            inner.agent, prompt, context=shared, **self.options
        ).final_output

    async def stream(self, prompt, shared):
        result = self.inner.runner.run_streamed(self.inner.agent, prompt, shared, **self.options)
        async for _ in result.stream_events():
            pass
        return result.final_output


def with_shared(function, context_class, attribute):
    def tool(run: context_class):
        return function(getattr(run, attribute))

    async def async_tool(run: context_class):
        return await function(getattr(run, attribute))

    chosen = async_tool if inspect.iscoroutinefunction(function) else tool
    chosen.__name__ = function.__name__
    return chosen


@pytest.fixture(params=["pydantic_ai", "agents"])
def kind(request):
    pytest.importorskip(request.param)
    return WithDeps if request.param == "pydantic_ai" else WithContext


def discount(cart):
    cart.total -= 40


def show(cart):
    return str(cart.total)


async def ask(_):
    return await mesh.current_task().confirm("Go on?")


def in_turn(*tools):
    return plan(*([call(it.__name__)] for it in tools))


@pytest.mark.parametrize("entry", ["run", "run_sync", "stream"])
def test_resumed_run_has_the_discount_and_stores_no_other_attribute(kind, desk, entry):
    agent = kind(discount, ask, show, keep=["total"])
    prompt = in_turn(discount, ask, discount, show)

    def handler(task):
        return getattr(agent, entry)(prompt, Cart())

    async def async_handler(task):
        return await handler(task)

    answer = desk.finish(handler if entry == "run_sync" else async_handler)
    assert (results(answer)[-1], desk.model.paid) == ("20", 5)
    assert "swordfish" not in str(desk.m.show(desk.task))


def test_parallel_tools_pass_their_rehearsals(kind, model):
    calls = Counter()

    async def slow(cart):
        calls["slow"] += 1
        await asyncio.sleep(0.05)
        cart.items.append("slow")

    def fast(cart):
        calls["fast"] += 1
        cart.items.append("fast")

    agent = kind(slow, fast, discount, keep=["total", "items"])

    async def handler(task):
        items = []
        cart = Cart(items=items)
        await agent.run(plan([call("slow"), call("fast")], [call("discount")]), cart)
        return [sorted(items), int(cart.total)]

    for rehearsal in rehearsals(handler):
        calls.clear()
        assert rehearsal.run() == [["fast", "slow"], 60], rehearsal
        assert calls == {"slow": 1, "fast": 1}, rehearsal


def test_tool_that_is_repeated_continues_from_the_stored_call_beside_it(kind, desk):
    has_discount = threading.Event()

    def double(cart):
        has_discount.wait(60)
        mesh.current_task().confirm("Double it?")
        cart.total *= 2

    def reduce(cart):
        discount(cart)
        has_discount.set()

    agent = kind(double, reduce, keep=["total"])

    async def handler(task):
        cart = Cart()
        await agent.run(plan([call("double"), call("reduce")]), cart)
        await task.confirm("Charge?")
        return int(cart.total)

    assert desk.finish(handler) == 120


def test_tool_that_undoes_the_change_of_a_call_beside_it_is_stored(kind, desk):
    async def reset(cart):
        task = mesh.current_task()
        while "reduce" not in str((await task.session.show(task))["steps"]):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        cart.total = Decimal(100)

    async def reduce(cart):
        discount(cart)

    agent = kind(reset, reduce, ask, show, keep=["total"])

    async def handler(task):
        prompt = plan([call("reset"), call("reduce")], [call("ask")], [call("show")])
        return await agent.run(prompt, Cart())

    assert results(desk.finish(handler))[-1] == "100"


def test_keys_of_a_dictionary_come_back_without_changing_a_replaced_object(kind, desk):
    default = ["window"]
    seen = []

    def change(shared):
        shared["wishes"] = ["aisle"]
        shared["address"].city = "Lyon"
        shared["counts"]["bags"] += 2
        shared["rows"].root.append(2)
        shared["new"] = (1, 2)
        del shared["coupon"]
        return {"$kept": "a result", "result": "that looks like a record"}

    agent = kind(change, ask, keep=["wishes", "address", "counts", "rows", "new", "coupon"])

    async def handler(task):
        address = Address()
        shared = {"wishes": default, "address": address, "counts": Counter(), "coupon": 5}
        shared["rows"] = Rows([1])
        seen.append(shared)
        answer = await agent.run(in_turn(change, ask), shared)
        assert "looks like a record" in answer
        return address.model_dump(exclude_unset=True)

    assert desk.finish(handler) == {"city": "Lyon"}
    first, resumed = seen
    assert (resumed, default, type(resumed["counts"])) == (first, ["window"], Counter)


def test_sub_agent_with_the_same_object_keeps_the_same_attributes(kind, model):
    clerk = kind(discount, name="clerk")

    async def delegate(cart):
        cart.total -= 1
        return await clerk.run(in_turn(discount), cart)

    agent = kind(delegate, keep=["total"])

    async def handler(task):
        cart = Cart()
        await agent.run(in_turn(delegate), cart)
        return int(cart.total)

    for rehearsal in rehearsals(handler):
        assert rehearsal.run() == 59, rehearsal


def test_change_of_another_attribute_is_refused_in_words_that_name_keep(kind, desk):
    agent = kind(discount, keep=["items"])
    objection = desk.objection(lambda _: agent.run(in_turn(discount), Cart()))
    assert "has changed its agent's Cart" in objection and "keep=" in objection


@pytest.mark.parametrize("shared", [None, Address(), Cart(total=threading.Lock())])
def test_what_cannot_be_kept_is_refused_before_any_request(kind, desk, shared):
    agent = kind(discount, keep=["total"])
    assert "keep names 'total'" in desk.failure(lambda _: agent.run(in_turn(discount), shared))
    assert desk.model.paid == 0


@pytest.mark.parametrize("keep", ["seat", None, [1], True])
def test_keep_must_list_names(keep):
    with pytest.raises(mesh.UsageError, match="invalid keep"):
        names_to_keep(keep)


def test_the_guides_agent_keeps_its_seat(model):
    pytest.importorskip("pydantic_ai")
    recipe = {}
    text = page("guides/use-a-framework.md").partition("## Keep what a tool")[2]
    exec(re.findall(r"(?ms)^```python\n(.*?)^```", text)[0], recipe)
    for rehearsal in rehearsals(recipe["book"], input=plan([call("choose_seat", seat="7A")])):
        assert rehearsal.run() == "7A", rehearsal


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_provider_decides_the_price(kind, desk, entry, monkeypatch):
    for module in (provider, frameworks):
        monkeypatch.setattr(module, "GPT", "llama-3.3-70b-versatile")
    agent = kind(provider="groq")
    desk.run(lambda _: getattr(agent, entry)(plan(), Cart()))
    # Groq's list prices.
    micros = 0.59 * (provider.FRESH + provider.PREFIX) + 0.79 * provider.OUTPUT
    assert cost_of(desk.m, desk.swarm) == pytest.approx(micros / 1e6, rel=0.01)
