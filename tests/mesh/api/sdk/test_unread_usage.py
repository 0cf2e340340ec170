"""What `task.spend` makes of tiers, further requests, and fields that it does not know."""

import enum
import typing

import pydantic
import pytest

from mesh.api.sdk.usage import spending
from mesh.api.sdk.usage.spending import Spending
from mesh.core.tariffs import Tariff
from mesh.features.agents.prices import UNKNOWN_RATES, rates_of
from tests.mesh.api.sdk.replies import chat, claude, gemini, price

pytestmark = [pytest.mark.full, pytest.mark.filterwarnings("ignore::DeprecationWarning")]
GEMINI = "gemini-4-neon"
CHAT_USAGE = {"prompt_tokens": 9_000, "completion_tokens": 900, "total_tokens": 9_900}


@pytest.fixture(autouse=True)
def _warn_again(monkeypatch):
    monkeypatch.setattr(spending, "_warned", set())


def usd(response, model=""):
    """Return what a node makes of the run's report."""
    spent = Spending()
    spent.add_response(response, model, "")
    return sum(
        (rates_of(Tariff(name, part["prompt_over"])) or UNKNOWN_RATES).micros(part) / 1e6
        + part.get("surcharge", 0)
        for name, part in spent.spent
    )


def iteration(kind, model, output_tokens):
    return {"type": kind, "model": model, "input_tokens": 50_000, "output_tokens": output_tokens}


@pytest.mark.parametrize("model", ["", "claude-opus-4-8"])
@pytest.mark.parametrize("declined_output", [0, 6_000])
def test_an_attempt_that_is_declined_counts_if_it_had_output(caplog, model, declined_output):
    iterations = [
        iteration("message", "claude-fable-5", declined_output),
        iteration("message", "claude-opus-4-8", 200),
        iteration("fallback_message", "claude-opus-4-8", 300),
    ]
    response = claude("claude-opus-4-8", input_tokens=100_000, iterations=iterations)
    billed = price("claude-opus-4-8", "anthropic", input_tokens=100_000, output_tokens=500)
    if declined_output:
        billed += price("claude-fable-5", "anthropic", input_tokens=50_000, output_tokens=6_000)
    assert (usd(response, model), caplog.text) == (pytest.approx(billed), "")


def test_an_advisor_without_a_name_counts_as_an_unknown_model(caplog):
    from pydantic_ai.messages import ModelResponse
    from pydantic_ai.usage import RequestUsage

    details = {"advisor_iterations": 1, "advisor_input_tokens": 80_000}
    usage = RequestUsage(input_tokens=1, details=details)
    response = ModelResponse([], usage=usage, model_name="claude-haiku-4-5")
    assert usd(response) == pytest.approx(0.08 * UNKNOWN_RATES.plain, rel=0.001)
    assert "advisor" in caplog.text


def test_a_poll_for_a_pending_job_is_free(caplog):
    from pydantic_ai.messages import ModelResponse

    assert (usd(ModelResponse([], model_name="gpt-5", state="suspended")), caplog.text) == (0, "")


@pytest.mark.parametrize("form", ["object", "json", "pydantic_ai"])
@pytest.mark.parametrize(
    ("field", "value", "tier"),
    [
        ("serviceTier", "priority", "priority"),
        ("serviceTier", "flex", "flex"),
        ("serviceTier", "standard", ""),
        ("serviceTier", "unspecified", ""),
        ("trafficType", "ON_DEMAND_PRIORITY", "priority"),
        ("trafficType", "ON_DEMAND_FLEX", "flex"),
        ("trafficType", "ON_DEMAND", ""),
    ],
)
def test_geminis_tier_has_its_price(caplog, form, field, value, tier):
    from pydantic_ai.messages import ModelResponse
    from pydantic_ai.usage import RequestUsage

    units = {"input_tokens": 100_000, "output_tokens": 10_000}
    counts = {"promptTokenCount": 100_000, "candidatesTokenCount": 10_000, field: value}
    details = {"service_tier" if field == "serviceTier" else "traffic_type": value}
    response = {
        "object": gemini(GEMINI, counts),
        "json": {"modelVersion": GEMINI, "usageMetadata": counts},
        "pydantic_ai": ModelResponse(
            [], usage=RequestUsage(**units), model_name=GEMINI, provider_details=details
        ),
    }[form]
    billed = price(GEMINI, "google", {"service_tier": tier}, **units)
    assert (usd(response), caplog.text) == (pytest.approx(billed), "")


def test_a_batch_has_its_discount(caplog):
    half = usd(claude(input_tokens=9_000)) / 2
    batched = usd(claude(input_tokens=9_000, service_tier="batch"))
    assert (batched, caplog.text) == (pytest.approx(half), "")


def test_only_the_billed_searches_count():
    usage = {"input_tokens": 900, "input_tokens_details": {}, "output_tokens": 50}
    response = {"model": "gpt-5", "usage": usage, "output": [{"type": "web_search_call"}] * 10}
    response["tool_usage"] = {"web_search": {"num_requests": 1}}
    billed = price("gpt-5", "openai", input_tokens=900, output_tokens=50, web_searches=1)
    assert usd(response) == pytest.approx(billed)


def test_langchains_cache_writes_count_in_a_tier():
    from langchain_core.messages import AIMessage

    def message(name):
        usage = {"input_tokens": 9_000, "output_tokens": 0, "total_tokens": 9_000}
        usage["input_token_details"] = {name: 9_000}
        return AIMessage("", usage_metadata=usage)

    plain, written = (
        usd(message(it), "claude-haiku-4-5") for it in ("flex", "flex_cache_creation")
    )
    assert written == pytest.approx(1.25 * plain)


def test_the_chunks_of_a_stream_count_as_one_request(caplog):
    def geminis(output_tokens, stream):
        counts = {"promptTokenCount": 9_000, "candidatesTokenCount": output_tokens}
        return gemini(GEMINI, counts, responseId=stream)

    chunks = [geminis(count, stream) for stream in "ab" for count in (10, 20, 30)]
    assert usd(chunks) == pytest.approx(2 * usd(chunks[-1]))
    head = {"id": "c", "object": "chat.completion.chunk", "model": "gpt-5"}
    chunks = [head, head | {"usage": CHAT_USAGE}, head]
    assert (usd(chunks), caplog.text) == (usd(chunks[1]), "")


def for_twelve_hours():
    written = {"cache_write_tokens": 900, "cache_write_tokens_details": {"ttl_12h_tokens": 900}}
    usage = {"input_tokens": 900, "input_tokens_details": written, "output_tokens": 5}
    return {"model": "gpt-5", "usage": usage}


def in_pydantic_ai():
    from pydantic_ai.messages import ModelResponse
    from pydantic_ai.usage import RequestUsage

    usage = RequestUsage(input_tokens=9, details={"critic_tokens": 5})
    return ModelResponse([], usage=usage, model_name="gpt-5")


def in_langchain():
    from langchain_core.messages import AIMessage

    metadata = {"model_name": "gpt-5", "token_usage": CHAT_USAGE | {"critic_tokens": 5}}
    usage = {"input_tokens": 9_000, "output_tokens": 900, "total_tokens": 9_900}
    return AIMessage("", usage_metadata=usage, response_metadata=metadata)


@pytest.mark.parametrize(
    ("response", "words"),
    [
        (for_twelve_hours, "cache_write_tokens_details.ttl_12h_tokens"),
        (lambda: chat("gpt-5", CHAT_USAGE | {"critic_tokens": 5}), "usage.critic_tokens"),
        (lambda: chat("gpt-5", CHAT_USAGE | {"critic": {"input_tokens": 5}}), "usage.critic"),
        (lambda: chat("gpt-5", CHAT_USAGE, drafts=[{"usage": CHAT_USAGE}]), "response's drafts"),
        (lambda: chat("gpt-5", CHAT_USAGE, sandbox_usage={"seconds": 1.5}), "sandbox_usage"),
        (lambda: chat("gpt-5", CHAT_USAGE, tool_usage={"maps": {"calls": 1}}), "tool_usage.maps"),
        (lambda: claude(input_tokens=9, iterations=[iteration("critic", "x", 5)]), "'critic'"),
        (in_pydantic_ai, "usage.details.critic_tokens"),
        (in_langchain, "usage.critic_tokens"),
        (lambda: chat("gpt-5", CHAT_USAGE, service_tier="scale"), "service_tier scale of gpt-5"),
        (lambda: claude(input_tokens=9, speed="fast"), "speed fast"),
        (lambda: claude(input_tokens=9, inference_geo="us"), "inference_geo us"),
    ],
)
def test_what_has_no_reader_or_no_price_gives_one_warning(caplog, response, words):
    assert usd(response()) == usd(response()) > 0
    [warning] = caplog.messages
    assert words in warning


def filled(kind):
    """Return JSON of the type *kind*, with a count in each of its numeric fields."""
    if kind is int:
        return 100
    if typing.get_origin(kind) is list:
        return [it] if (it := filled(*typing.get_args(kind))) else None
    if isinstance(kind, type) and issubclass(kind, pydantic.BaseModel):
        kind.model_rebuild()
        return {name: filled(field.annotation) for name, field in kind.model_fields.items()}
    if typing.get_origin(kind) is typing.Literal:
        return typing.get_args(kind)[0]
    if isinstance(kind, enum.EnumType):
        return next(iter(kind)).value
    return next(filter(None, map(filled, typing.get_args(kind))), None)


def test_each_count_that_the_clients_declare_is_known():
    """A new version of a client that fails this test has a field for `unread_usage.py` to learn."""
    from anthropic.types import Usage
    from anthropic.types.beta import BetaUsage
    from google.genai.types import GenerateContentResponseUsageMetadata as Geminis
    from openai.types import CompletionUsage
    from openai.types.responses import ResponseUsage

    from mesh.api.sdk.usage.responses import calls_of

    unread = []
    for kind in (Usage, BetaUsage, Geminis, CompletionUsage, ResponseUsage):
        [call] = calls_of(
            {"usage": kind.model_construct(**filled(kind)).model_dump(warnings=False)}
        )
        assert call.doubt is None
        unread += call.unread
    assert unread == ["usage.input_tokens_details.cache_write_tokens_details.ttl_12h_tokens"]


#: What hosts add to an ordinary response in OpenAI's format, after their API references.
HOSTS = {
    "groq": (
        {"queue_time": 0.02, "prompt_time": 0.01, "completion_time": 0.4, "total_time": 0.41},
        {"service_tier": "on_demand", "x_groq": {"id": "req_1", "usage": CHAT_USAGE}},
    ),
    "deepseek": ({"prompt_cache_hit_tokens": 64, "prompt_cache_miss_tokens": 8_936}, {}),
    "azure": ({"latency_checkpoint": {"engine_ttft_ms": 30}}, {"metadata": {"usage": CHAT_USAGE}}),
}


@pytest.mark.parametrize("host", HOSTS)
def test_a_hosts_ordinary_response_gives_no_warning(caplog, host):
    usage, members = HOSTS[host]
    assert usd(chat("gpt-5", CHAT_USAGE | usage, **members)) == usd(chat("gpt-5", CHAT_USAGE))
    assert caplog.text == ""


def test_bedrocks_and_anthropics_ordinary_responses_give_no_warning(caplog):
    usage = {"inputTokens": 9, "outputTokens": 5, "totalTokens": 24, "cacheReadInputTokens": 10}
    converse = {"usage": usage, "metrics": {"latencyMs": 90}, "serviceTier": {"type": "default"}}
    assert usd(converse, "claude-haiku-4-5") > 0
    for region in ("global", "not_available"):
        assert usd(claude(input_tokens=9, service_tier="standard", inference_geo=region)) > 0
    assert caplog.text == ""
