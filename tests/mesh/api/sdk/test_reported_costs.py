"""A cost that a response states is the cost, and a stream's events are one request."""

import random

import pytest

from mesh.api.sdk.usage import spending
from mesh.api.sdk.usage.responses import UNKNOWN_TOKENS, calls_of
from mesh.api.sdk.usage.spending import Spending
from mesh.core.tariffs import Tariff
from mesh.features.agents.prices import rates_of
from tests.mesh.api.sdk.provider import CLAUDE, GPT, Provider
from tests.mesh.api.sdk.replies import price

pytestmark = pytest.mark.full
USAGE = {"prompt_tokens": 3_000, "completion_tokens": 200, "total_tokens": 3_200}
UPSTREAM = {"cost_details": {"upstream_inference_cost": 0.04}}
#: What hosts add to a usage, and the cost that this states.
STATED = {
    "openrouter": ({"cost": 0.05, "is_byok": False, **UPSTREAM}, 0.05),
    "own key": ({"cost": 0.002, "is_byok": True, **UPSTREAM}, 0.042),
    "own key without a fee": ({"cost": 0, "is_byok": True, **UPSTREAM}, 0.04),
    "only the fee": ({"cost": 0.002, "is_byok": True}, None),
    "free model": ({"cost": 0, "is_byok": False}, 0),
    "unknown price": ({"cost": 0}, None),
    "x-ai": ({"cost_in_usd_ticks": 1_045_000_000, "num_sources_used": 4}, 0.1045),
    "perplexity": ({"cost": {"request_cost": 0.006, "total_cost": 0.0062}}, 0.0062),
    "a video at openrouter": ({"cost": 48.0, "is_byok": False}, 48.0),
    "a long search at x-ai": ({"cost_in_usd_ticks": 300_000_000_000}, 30.0),
    "deep research at perplexity": ({"cost": {"total_cost": 21.5}}, 21.5),
    "another unit": ({"cost": 1_045_000}, None),
    "negative": ({"cost": -1}, None),
    "not a number": ({"cost": float("nan")}, None),
}


@pytest.fixture(autouse=True)
def _warn_again(monkeypatch):
    monkeypatch.setattr(spending, "_warned", set())


def usd(response, model="", provider=""):
    """Return what a node makes of the run's report."""
    spent = Spending()
    spent.add_response(response, model, provider)
    return sum(
        part["cost"]
        if "cost" in part
        else rates_of(Tariff(name, part["prompt_over"])).micros(part) / 1e6
        + part.get("surcharge", 0)
        for name, part in spent.spent
    )


def as_json(usage):
    return {"model": GPT, "usage": usage}


def from_langchain(usage):
    counts = {"input_tokens": 3_000, "output_tokens": 200, "total_tokens": 3_200}
    details = {"model_name": GPT, "token_usage": usage}
    return {"usage_metadata": counts, "response_metadata": details}


@pytest.mark.parametrize("form", [as_json, from_langchain])
def test_a_stated_cost_replaces_the_estimate(form, caplog):
    estimate = price(GPT, "openai", input_tokens=3_000, output_tokens=200)
    counted = {host: usd(form(USAGE | usage)) for host, (usage, _) in STATED.items()}
    stated = {host: estimate if cost is None else cost for host, (_, cost) in STATED.items()}
    assert counted == pytest.approx(stated)
    (of_another_unit,) = caplog.messages
    assert "cost, which is too high to be dollars" in of_another_unit


def test_a_stated_cost_covers_the_calls_that_a_response_lists():
    further = {"type": "compaction", "input_tokens": 50_000, "output_tokens": 6_000}
    usage = {"input_tokens": 9, "output_tokens": 5, "iterations": [further], "cost": 0.3}
    assert usd({"model": CLAUDE, "usage": usage}) == 0.3


@pytest.mark.integration
def test_a_hard_budget_counts_stated_costs(m, jobs):
    charges = []

    def handler(task):
        charges.append(0.25)
        task.spend(as_json(USAGE | {"cost": 0.25}))

    m.set_budget(jobs, cost=1)
    tasks = [m.create(f"Question {number}", under=jobs) for number in range(8)]
    m.serve(handler, under=jobs, until_empty=True)
    assert 1 <= sum(charges) <= 1.25
    assert {m.show(it)["usage"]["cost_usd"] for it in tasks if m.show(it).stage == "done"} == {0.25}


@pytest.mark.parametrize(
    ("model", "provider"),
    [("sonar-deep-research", "perplexity"), ("perplexity/sonar-deep-research", "")],
)
def test_a_hosts_own_reader_reads_its_further_counts(caplog, model, provider):
    further = {"reasoning_tokens": 70_000, "citation_tokens": 20_000, "num_search_queries": 18}
    units = {"output_reasoning_tokens": 70_000, "output_citation_tokens": 20_000}
    units |= {"input_tokens": 3_000, "output_tokens": 90_200, "web_searches": 18}
    billed = price("sonar-deep-research", "perplexity", **units)
    counted = usd({"model": model, "usage": USAGE | further}, provider=provider)
    assert (counted, caplog.text) == (pytest.approx(billed), "")


def answer_of(api):
    """Return the events of a stream, and the whole response."""
    if api == "bedrock":
        usage = {"inputTokens": 900, "outputTokens": 50, "totalTokens": 950}
        kinds = ("messageStart", "contentBlockDelta", "contentBlockStop", "messageStop")
        return [*({it: {}} for it in kinds), {"metadata": {"usage": usage}}], {"usage": usage}
    request = {"model": CLAUDE if api == "messages" else GPT}
    events, whole = Provider(lambda _: {"content": "Hello"}).answer(f"/{api}", request)
    if api == "responses":
        events[1:1] = [{"type": "response.output_text.delta", "delta": "a"}] * 50
    if api == "messages":
        events.insert(2, {"type": "ping"})
    return events, whole


def amounts_of(given):
    return [call.amounts for call in calls_of(given)]


@pytest.mark.parametrize("seed", range(3))
def test_a_list_of_streams_and_responses_counts_each_request_once(seed):
    chance = random.Random(seed)
    items = []
    expected = []
    for api in chance.choices(["responses", "messages", "bedrock"], k=30):
        events, whole = answer_of(api)
        items += chance.choice([events, events, [whole]])
        expected += amounts_of(whole)
    assert amounts_of(items) == expected


def test_anthropics_repeated_input_counts_once():
    events, whole = answer_of("messages")
    events[-2]["usage"] = whole["usage"]
    assert amounts_of(events) == amounts_of(whole)


def test_a_stream_without_usage_is_one_guess():
    events, _ = answer_of("responses")
    assert amounts_of(events[:-1]) == [UNKNOWN_TOKENS]


def test_langchains_chunks_count_as_one_request_of_their_model():
    from langchain_core.messages import AIMessageChunk

    def stream(name):
        usage = {"input_tokens": 900, "output_tokens": 50, "total_tokens": 950}
        return [
            AIMessageChunk("a", id=f"lc_run {name}"),
            AIMessageChunk("b", id=name, response_metadata={"model_name": GPT}),
            AIMessageChunk("", id=name, usage_metadata=usage),
            AIMessageChunk("", id=name, chunk_position="last"),
        ]

    billed = price(GPT, "openai", input_tokens=900, output_tokens=50)
    assert usd([*stream("a"), *stream("b")]) == pytest.approx(2 * billed)
