"""`task.spend(response)`, against the bill of a mock provider."""

import asyncio
import json
import random
from functools import partial
from types import SimpleNamespace

import pytest
from genai_prices import Usage, calc_price

from mesh.api.sdk.usage import spending
from mesh.api.sdk.usage.responses import UNKNOWN_TOKENS, calls_of
from mesh.api.sdk.usage.spending import Spending
from tests.mesh.api.sdk.pages import BLOCKS
from tests.mesh.api.sdk.provider import CLAUDE, GPT, provider
from tests.mesh.api.sdk.serving import fill, stages

pytestmark = pytest.mark.integration
ASKED = [{"role": "user", "content": "Hello"}]


@pytest.fixture(autouse=True)
def _warn_again(monkeypatch):
    monkeypatch.setattr(spending, "_warned", set())


@pytest.fixture
def mock(monkeypatch):
    with provider() as running:
        for name, path in (("OPENAI", "/v1"), ("ANTHROPIC", "")):
            monkeypatch.setenv(f"{name}_BASE_URL", running.url + path)
            monkeypatch.setenv(f"{name}_API_KEY", "dummy")
        yield running


def chat(client):
    return client.chat.completions.create(model=GPT, messages=ASKED)


def chat_as_json(client):
    return json.loads(chat(client).to_json())


def chat_chunks(client):
    options = {"stream": True, "stream_options": {"include_usage": True}}
    return list(client.chat.completions.create(model=GPT, messages=ASKED, **options))[-1]


def chat_stream(client):
    options = {"stream_options": {"include_usage": True}}
    with client.chat.completions.stream(model=GPT, messages=ASKED, **options) as stream:
        return stream.get_final_completion()


def response(client):
    return client.responses.create(model=GPT, input="Hello")


def response_events(client):
    return list(client.responses.create(model=GPT, input="Hello", stream=True))[-1]


def message(client):
    return client.messages.create(model=CLAUDE, max_tokens=500, messages=ASKED)


def message_stream(client):
    with client.messages.stream(model=CLAUDE, max_tokens=500, messages=ASKED) as stream:
        return stream.get_final_message()


def cost_of(m, item):
    return m.ask("report", node=item)["usage"]["estimated_cost_usd"]


@pytest.mark.full
@pytest.mark.filterwarnings("ignore:.* is deprecated")
@pytest.mark.parametrize(
    "call",
    [
        chat,
        chat_as_json,
        chat_chunks,
        chat_stream,
        response,
        response_events,
        message,
        message_stream,
    ],
)
def test_the_cost_is_the_providers_also_of_runs_that_fail(m, jobs, mock, call):
    import anthropic
    import openai

    def handler(task):
        task.spend(call(client))
        if task.title == "fails":
            task.spend(call(client))
            raise ValueError("the reply is of no use")

    for title in ("works", "fails", "works"):
        m.create(title, under=jobs, retries=0)
    with (anthropic.Anthropic if call in {message, message_stream} else openai.OpenAI)() as client:
        m.serve(handler, under=jobs, until_empty=True)
    assert len(mock.requests) == 4
    assert cost_of(m, jobs) == pytest.approx(mock.usd, rel=0.001)


@pytest.mark.full
@pytest.mark.filterwarnings("ignore:.* is deprecated", "ignore::ResourceWarning")
@pytest.mark.parametrize("model", [f"openai-chat:{GPT}", f"anthropic:{CLAUDE}"])
def test_pydantic_ais_requests_are_counted_when_a_run_fails_or_streams(m, jobs, mock, model):
    from pydantic_ai import Agent

    async def handler(task):
        if task.title == "streams":
            async with Agent(model).run_stream("Hello") as run:
                await run.get_output()
            return await task.spend(run)
        # The mock answers with text, so a run that wants a number fails after its retry.
        names["agent"] = Agent(model, output_type=int if task.title == "fails" else str)
        return await names["research"](task)

    names = {"Agent": partial(Agent, defer_model_check=True)}
    code = next(block for block in BLOCKS if "def research(" in block)
    exec(code, names)
    tasks = [
        m.create(it, under=jobs, input="Hi", retries=0) for it in ("works", "fails", "streams")
    ]
    asyncio.run(asyncio.to_thread(m.serve, handler, under=jobs, until_empty=True))
    assert (stages(m, tasks), len(mock.requests)) == (["done", "failed", "done"], 4)
    assert cost_of(m, jobs) == pytest.approx(mock.usd, rel=0.001)


def test_geminis_thoughts_count_as_output():
    counts = {"prompt": 900, "cached_content": 600, "candidates": 20, "thoughts": 50}
    usage = SimpleNamespace(**{f"{name}_token_count": count for name, count in counts.items()})
    [call] = calls_of(SimpleNamespace(model_version="gemini-2.5-flash", usage_metadata=usage))
    amounts = [call.amounts[f"{name}_tokens"] for name in ("input", "cached", "output")]
    assert (call.model, amounts, call.doubt) == ("gemini-2.5-flash", [300, 600, 70], None)


@pytest.mark.parametrize(
    ("given", "tokens"),
    [
        ({"model": GPT, "usage": None}, sum(UNKNOWN_TOKENS.values())),
        ({"prompt_eval_count": 700, "eval_count": 30}, 730),
        (object(), sum(UNKNOWN_TOKENS.values())),
    ],
)
def test_a_response_that_is_not_understood_is_counted_and_kept(m, jobs, given, tokens, caplog):
    [task] = fill(m, jobs, 1)
    m.serve(lambda task: task.spend(given) or "paid for", under=jobs, until_empty=True)
    assert (m.result(task), m.show(task)["usage"]["tokens"]) == ("paid for", tokens)
    assert "cautiously" in caplog.text


@pytest.mark.parametrize("seed", range(5))
def test_no_response_raises(seed):
    def value(depth):
        if depth and chance.random() < 0.7:
            return {name: value(depth - 1) for name in chance.sample(names, chance.randint(0, 6))}
        return chance.choice([None, -5, 0, 7, 10**30, 1.5, float("nan"), "x", True, [], [{}], b""])

    chance, names = random.Random(seed), [
        "usage", "model", "response", "input_tokens", "output_tokens", "prompt_tokens",
        "completion_tokens", "cache_read_tokens", "cache_write_tokens", "cache_write_1h_tokens",
        "promptTokenCount", "input_tokens_details", "cache_creation_input_tokens", "provider_name",
    ]  # fmt: skip
    spent = Spending()
    for _ in range(300):
        spent.add_response({"usage": value(2), "model": value(0)}, "", "")
    assert all(count >= 0 for _, part in spent.spent for count in part.values())


def test_anthropics_fields_are_taken_as_they_are(m, jobs, caplog):
    fields = {"input_tokens": 20, "cache_write_tokens": 30_000, "output_tokens": 300}
    fill(m, jobs, 1)
    m.serve(lambda task: task.spend(model=CLAUDE, **fields), under=jobs, until_empty=True)
    assert cost_of(m, jobs) == pytest.approx((20 * 3 + 30_000 * 3.75 + 300 * 15) / 1e6)
    assert "cache_write_tokens" in caplog.text


def test_a_hosts_own_price_applies_and_no_price_is_not_free(m):
    def cost(model, provider=None):
        task = m.create("x", under=(jobs := m.create("Jobs", kind="swarm")))
        spend = {"model": model, "provider": provider, "input_tokens": 10_000}
        m.serve(lambda task: task.spend(**spend), under=jobs, until_empty=True)
        return m.show(task)["usage"]["estimated_cost_usd"]

    listed = calc_price(Usage(input_tokens=10_000), "openai/gpt-oss-120b", provider_id="groq")
    assert cost("openai/gpt-oss-120b", "groq") == pytest.approx(float(listed.total_price))
    assert cost("google/gemma-4-31B-it") > 0


def test_a_budget_names_the_runs_that_failed_without_usage(m, jobs):
    def handler(task):
        if task.title == "reported":
            task.spend(cost=0.1)
        raise ValueError("the output is invalid")

    m.set_budget(jobs, cost=1, hard=True)
    _, silent = (m.create(title, under=jobs, retries=0) for title in ("reported", "silent"))
    m.serve(handler, under=jobs, until_empty=True)
    [budget] = m.ask("budget_show", node=jobs)
    unreported = budget["failed_without_usage"]
    assert (unreported["runs"], [it["id"] for it in unreported["tasks"]]) == (1, [silent.id])
