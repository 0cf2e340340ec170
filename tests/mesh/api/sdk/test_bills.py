"""
`task.spend(response)` with each client's own classes, against the price table's own figure.

The bodies follow the providers' API references, as those classes describe them.
"""

import pytest

import mesh
from mesh.api.sdk.usage import spending
from tests.mesh.api.sdk.replies import CLAUDE, chat, claude, gemini, openai_response, price

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.fixture(autouse=True)
def _warn_again(monkeypatch):
    monkeypatch.setattr(spending, "_warned", set())


def gemini_text():
    details = [{"modality": "TEXT", "tokenCount": 1_000}]
    counts = {"promptTokenCount": 1_000, "candidatesTokenCount": 200, "thoughtsTokenCount": 300}
    response = gemini("gemini-2.5-flash", {**counts, "promptTokensDetails": details})
    return response, price("gemini-2.5-flash", "google", input_tokens=1_000, output_tokens=500)


def gemini_image():
    model, details = "gemini-2.5-flash-image", [{"modality": "IMAGE", "tokenCount": 1_290}]
    counts = {"promptTokenCount": 20, "candidatesTokenCount": 1_290}
    units = {"input_tokens": 20, "output_tokens": 1_290, "output_image_tokens": 1_290}
    response = gemini(model, {**counts, "candidatesTokensDetails": details})
    return response, price(model, "google", **units)


def reasoning_beside_the_completion():
    usage = {"prompt_tokens": 1_000, "completion_tokens": 100, "total_tokens": 9_100}
    response = chat("grok-4", {**usage, "completion_tokens_details": {"reasoning_tokens": 8_000}})
    return response, price("grok-4", "x-ai", input_tokens=1_000, output_tokens=8_100)


def audio():
    usage = {"prompt_tokens": 2_000, "prompt_tokens_details": {"audio_tokens": 1_900}}
    usage |= {"completion_tokens": 500, "completion_tokens_details": {"audio_tokens": 450}}
    units = {"input_audio_tokens": 1_900, "output_audio_tokens": 450}
    billed = price("gpt-audio", "openai", input_tokens=2_000, output_tokens=500, **units)
    return chat("gpt-audio", usage), billed


def tier(name):
    response = chat("gpt-5", {"prompt_tokens": 9_000, "completion_tokens": 900}, service_tier=name)
    context = {"service_tier": name}
    return response, price("gpt-5", "openai", context, input_tokens=9_000, output_tokens=900)


def priority():
    return tier("priority")


def flex():
    return tier("flex")


def embeddings():
    from openai.types import CreateEmbeddingResponse

    model, usage = "text-embedding-3-small", {"prompt_tokens": 80_000, "total_tokens": 80_000}
    response = CreateEmbeddingResponse.construct(model=model, usage=usage, data=[])
    return response, price(model, "openai", input_tokens=80_000)


def openais_searches():
    response = openai_response("web_search_call", "web_search_call", "message")
    return response, price("gpt-5", "openai", input_tokens=900, output_tokens=50, web_searches=2)


def anthropics_searches():
    response = claude(input_tokens=6_000, server_tool_use={"web_search_requests": 5})
    units = {"input_tokens": 6_000, "output_tokens": 500, "web_searches": 5}
    return response, price(CLAUDE, "anthropic", **units)


def compaction():
    iterations = [
        {"type": "compaction", "input_tokens": 180_000, "output_tokens": 3_000},
        {"type": "message", "input_tokens": 4_000, "output_tokens": 500},
    ]
    response = claude(input_tokens=4_000, iterations=iterations)
    return response, price(CLAUDE, "anthropic", input_tokens=184_000, output_tokens=3_500)


def langchains_messages():
    from langchain_core.messages import AIMessage, HumanMessage, ToolMessage

    usage = {"input_tokens": 50_000, "output_tokens": 400, "total_tokens": 50_400}
    usage["input_token_details"] = {"cache_read": 45_000, "cache_creation": 2_000}
    reply = AIMessage("Hello", usage_metadata=usage, response_metadata={"model_name": CLAUDE})
    units = {"cache_read_tokens": 45_000, "cache_write_tokens": 2_000}
    billed = price(CLAUDE, "anthropic", input_tokens=50_000, output_tokens=400, **units)
    return [HumanMessage("Hi"), reply, ToolMessage("ok", tool_call_id="1")], billed


def pydantic_ais_audio():
    from pydantic_ai.messages import ModelResponse
    from pydantic_ai.usage import RequestUsage

    units = {"input_tokens": 2_000, "input_audio_tokens": 1_900, "output_tokens": 500}
    usage = RequestUsage(**units)
    response = ModelResponse([], usage=usage, model_name="gpt-audio", provider_name="openai")
    return response, price("gpt-audio", "openai", **units)


def spent_usd(m, jobs, handler):
    task = m.create("A call", under=jobs, retries=0)
    m.serve(handler, under=jobs, until_empty=True)
    m.result(task)
    return m.show(task)["usage"]["estimated_cost_usd"]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    "case",
    [
        *(gemini_text, gemini_image, reasoning_beside_the_completion, audio, priority, flex),
        *(embeddings, openais_searches, anthropics_searches, compaction, langchains_messages),
        pydantic_ais_audio,
    ],
)
def test_the_cost_is_the_tables(m, jobs, caplog, case):
    response, billed = case()
    recorded = spent_usd(m, jobs, lambda task: [task.spend(response) for _ in range(2)])
    assert (recorded, caplog.text) == (pytest.approx(2 * billed, rel=0.002), "")


def gemini_with(**more):
    return gemini("gemini-2.5-flash", {"promptTokenCount": 1_000}, **more)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    ("response", "words"),
    [
        (lambda: openai_response("image_generation_call"), "image_generation_call"),
        (lambda: gemini_with(automaticFunctionCallingHistory=[{"role": "model"}]), "automatic"),
        (
            lambda: gemini_with(candidates=[{"groundingMetadata": {"webSearchQueries": ["a"]}}]),
            "grounding",
        ),
        (
            lambda: claude("unlisted", input_tokens=9, server_tool_use={"web_search_requests": 5}),
            "web_searches",
        ),
    ],
)
def test_what_is_left_out_is_named(m, jobs, caplog, response, words):
    assert spent_usd(m, jobs, lambda task: task.spend(response())) > 0
    assert "task.spend leaves out" in caplog.text and words in caplog.text


@pytest.mark.parametrize("place", ["inside", "after", "member", "after a wait"])
def test_a_steps_response_is_counted_once(m, jobs, place):
    def think(task):
        response = {"model": "gpt-4o", "usage": {"prompt_tokens": 1_000, "completion_tokens": 0}}
        if place == "inside":
            task.spend(response)
        return {"response": response} if place == "member" else response

    passed = set()

    def end_run_once(name):
        """A short sleep could be over before it has ended its run."""
        if name not in passed:
            passed.add(name)
            raise mesh.Snooze(0.05)

    def handler(task):
        result = task.step("think", think, task)
        if place == "after a wait":
            end_run_once("first")
        if place != "inside":
            task.spend(result.get("response", result))
        end_run_once("last")

    task = m.create("Letter", under=jobs)
    m.serve(handler, under=jobs, until_empty=True)
    shown = m.show(task)
    assert (shown.stage, shown["usage"]["input_tokens"]) == ("done", 1_000)
    assert len(shown["attempts"]) > 1
