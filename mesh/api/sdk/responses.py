"""
The model calls that a provider's response reports. No provider's client is imported.

A response has been paid for, so nothing here raises: what cannot be understood is counted
cautiously.
"""

from __future__ import annotations

import dataclasses
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import Enum
from typing import Any, Final, NamedTuple

#: The usage formats of genai-prices, as (key, provider, API flavor). They are tried in order, and a
#: format applies if the usage has its key. Other providers use one of these formats too.
_FORMATS: Final = (
    ("promptTokenCount", "google", "default"),
    ("inputTokens", "aws", "default"),
    ("completion_tokens", "openai", "chat"),
    ("prompt_tokens", "openai", "embeddings"),
    ("input_tokens_details", "openai", "responses"),
    ("input_tokens", "anthropic", "default"),
)
_USAGE_NAMES: Final = ("usage", "usage_metadata", "usageMetadata")
_MODEL_NAMES: Final = ("model", "model_name", "model_version", "modelVersion")
#: What a response without any count is taken to have used. A guess at a long call of an agent.
UNKNOWN_TOKENS: Final = {"input_tokens": 20_000, "output_tokens": 2_000}
_NESTING_MAX: Final = 4
#: LangChain's messages that no model has written.
_UNPAID_MESSAGES: Final = frozenset({"human", "system", "tool"})
#: The requests that Anthropic lists in `usage.iterations`, and leaves out of its totals.
_FURTHER_REQUESTS: Final = frozenset({"compaction", "advisor_message"})
#: The calls of OpenAI's own tools in a response's output, and their units in genai-prices.
_TOOL_UNITS: Final = {"web_search_call": "web_searches", "file_search_call": "storage_searches"}
_UNPRICED_TOOLS: Final = frozenset({"image_generation_call", "code_interpreter_call"})
_USUAL_TIERS: Final = frozenset({"", "auto", "default", "standard"})


class Call(NamedTuple):
    """
    One model call.

    Attributes:
        amounts: Its tokens, as `task.spend` takes them.
        doubt: Why `amounts` is a guess, if it is.
        units: All that the call has used, under the names of genai-prices.
        context: What else decides its price, such as a service tier.
        omissions: What the provider charges for, but `amounts` and `units` leave out.
    """

    model: str
    provider: str
    amounts: dict[str, int]
    doubt: str | None = None
    units: Mapping[str, float] = {}
    context: Mapping[str, str] = {}
    omissions: tuple[str, ...] = ()


def has_usage(value: object) -> bool:
    """Whether *value* looks like a model's response."""
    with suppress(Exception):
        return _member(value, *_USAGE_NAMES) is not None
    return False


def calls_of(response: object) -> list[Call]:
    """Return the calls in a response, in a list of messages, or in the result of an agent's run."""
    try:
        return [call for it in _responses(response) for call in (_call(it), *_further_calls(it))]
    except Exception as error:  # noqa: BLE001 - any object may be given
        return [Call("", "", dict(UNKNOWN_TOKENS), f"reading it has raised {error!r:.80}")]


def _responses(given: Any) -> list[Any]:
    """
    Return the individual model responses in *given*.

    The totals of an agent's run would not do, since the length of each prompt decides its price.
    """
    if callable(messages := getattr(given, "new_messages", None)):
        given = messages()
    given = getattr(given, "raw_responses", given)
    if isinstance(given, list | tuple):
        return list(filter(_is_paid, given))
    # The last event of a stream contains its response.
    if _member(given, *_USAGE_NAMES) is None and (inner := _member(given, "response")) is not None:
        return [inner]
    return [] if _is_from_cache(given) else [given]


def _is_from_cache(message: Any) -> bool:
    """LangChain's cache keeps the usage of a stored reply, and sets its cost to zero."""
    return bool(_member(_member(message, "usage_metadata"), "total_cost") == 0)


def _is_paid(message: Any) -> bool:
    if _is_from_cache(message):
        return False
    return _member(message, "kind") != "request" and _text(message, "type") not in _UNPAID_MESSAGES


def _member(value: Any, *names: str) -> Any:
    found = (
        value.get(it) if isinstance(value, Mapping) else getattr(value, it, None) for it in names
    )
    return next((it for it in found if it is not None), None)


def _text(value: Any, *names: str) -> str:
    return found if isinstance(found := _member(value, *names), str) else ""


def _call(response: Any) -> Call:
    # LangChain and PydanticAI keep what the provider has said beside their own fields.
    details = _member(response, "response_metadata", "provider_details")
    model = _text(response, *_MODEL_NAMES) or _text(details, *_MODEL_NAMES)
    provider = _text(response, "provider_name") or _langchains_provider(details)
    usage = _member(response, *_USAGE_NAMES)
    plain = _plain(response if usage is None else usage)
    if isinstance(plain, dict) and (counts := _counts(plain, response)) is not None:
        units = _with_reasoning(counts, plain) | _tool_calls(response, details)
        context = _price_context(response, details, plain)
        return Call(model, provider, _amounts(units), None, units, context, _omissions(response))
    kind = type(response).__name__
    if highest := max(_token_counts(plain), default=0):
        doubt = f"the usage of a {kind} has an unknown format"
        return Call(model, provider, {"output_tokens": highest}, doubt)
    return Call(model, provider, dict(UNKNOWN_TOKENS), f"this {kind} has no usage")


def _langchains_provider(details: Any) -> str:
    # The clients of OpenAI and Anthropic give their own names for any host.
    provider = _text(details, "model_provider")
    return "" if provider in {"openai", "anthropic"} else provider


def _further_calls(response: Any) -> Iterator[Call]:
    iterations = _member(_member(response, "usage"), "iterations")
    for usage in iterations if isinstance(iterations, list) else ():
        if _text(usage, "type") in _FURTHER_REQUESTS:
            model = _text(usage, "model") or _text(response, "model")
            yield _call({"model": model, "usage": usage})


def _plain(value: Any, depth: int = 0) -> Any:
    """Return the objects of a client as dictionaries, without their missing values."""
    if isinstance(value, Enum):
        return value.value
    if hasattr(value, "model_dump"):
        value = value.model_dump(by_alias=True)
    elif dataclasses.is_dataclass(value):
        fields = {it.name: getattr(value, it.name) for it in dataclasses.fields(value)}
        # PydanticAI's usage has fields only for the usual units.
        value = getattr(value, "__dict__", {}) | fields
    elif not isinstance(value, Mapping) and hasattr(value, "__dict__"):
        value = vars(value)
    if depth < _NESTING_MAX and isinstance(value, Mapping):
        return {str(key): _plain(it, depth + 1) for key, it in value.items() if it is not None}
    if depth < _NESTING_MAX and isinstance(value, list):
        return [_plain(it, depth + 1) for it in value]
    return value


def _counts(usage: dict[str, Any], response: Any) -> Mapping[str, Any] | None:
    """Return the counts under the names of genai-prices, where `input_tokens` has all input."""
    if "cache_read_tokens" in usage:
        # PydanticAI has these names already. It gives zeros if its provider has reported nothing.
        return usage if usage.get("input_tokens") or usage.get("output_tokens") else None
    if _member(response, "response_metadata") is not None or "input_token_details" in usage:
        return _langchains_counts(usage)
    if "prompt_token_count" in usage:
        usage = {re.sub(r"_(.)", lambda it: it[1].upper(), key): usage[key] for key in usage}
    from genai_prices.data_snapshot import get_snapshot  # noqa: PLC0415 - it loads pydantic

    for key, provider, flavor in _FORMATS:
        if key in usage:
            reader = get_snapshot().find_provider(None, provider, None)
            with suppress(ValueError):
                data = {"usage": usage, "usageMetadata": usage}
                return vars(reader.extract_usage(data, api_flavor=flavor)[1])
    return None


def _langchains_counts(usage: dict[str, Any]) -> Mapping[str, Any] | None:
    if "input_tokens" not in usage:
        return None
    inputs = usage.get("input_token_details", {})
    for_an_hour = inputs.get("ephemeral_1h_input_tokens", 0)
    by_duration = inputs.get("ephemeral_5m_input_tokens", 0) + for_an_hour
    return {
        "input_tokens": usage["input_tokens"],
        "output_tokens": usage.get("output_tokens", 0),
        # The key may have a service tier as its prefix, as in `priority_cache_read`.
        "cache_read_tokens": sum(n for name, n in inputs.items() if name.endswith("cache_read")),
        "cache_write_tokens": max(inputs.get("cache_creation", 0), by_duration),
        "cache_write_1h_tokens": for_an_hour,
        "input_audio_tokens": inputs.get("audio", 0),
        "output_audio_tokens": usage.get("output_token_details", {}).get("audio", 0),
    }


def _with_reasoning(counts: Mapping[str, Any], usage: dict[str, Any]) -> dict[str, float]:
    """
    Return the positive counts, with reasoning tokens included in the output.

    Behind OpenAI's API, xAI and Gemini count reasoning in the total, but not as output.
    """
    units = {name: n for name, n in counts.items() if isinstance(n, int | float) and n > 0}
    if type(total := usage.get("total_tokens")) is int:
        output = total - units.get("input_tokens", 0)
        if output > units.get("output_tokens", 0):
            units["output_tokens"] = output
    return units


def _tool_calls(response: Any, details: Any) -> dict[str, float]:
    """Return the searches of the provider's own tools that are not in the usage."""
    units = Counter(_TOOL_UNITS[it] for it in _output_types(response) if it in _TOOL_UNITS)
    searches = _member(_member(_member(details, "usage"), "server_tool_use"), "web_search_requests")
    if type(searches) is int and searches > 0:
        units["web_searches"] = searches
    return dict(units)


def _output_types(response: Any) -> list[str]:
    output = _member(response, "output")
    return [_text(item, "type") for item in output] if isinstance(output, list) else []


def _price_context(response: Any, details: Any, usage: dict[str, Any]) -> dict[str, str]:
    context = {}
    for name in ("service_tier", "speed"):
        places = (response, usage, details, _member(details, "usage"))
        value = next(filter(None, (_text(place, name) for place in places)), "")
        if value not in _USUAL_TIERS:
            context[name] = value
    return context


def _omissions(response: Any) -> tuple[str, ...]:
    found = [f"OpenAI's {it}" for it in sorted(_UNPRICED_TOOLS & set(_output_types(response)))]
    history = _member(response, "automatic_function_calling_history")
    if isinstance(history, list) and any(_text(it, "role") == "model" for it in history):
        found.append("the earlier requests of Gemini's automatic function calling")
    candidates = _member(response, "candidates")
    for candidate in candidates if isinstance(candidates, list) else ():
        grounding = _member(candidate, "grounding_metadata", "groundingMetadata")
        if _member(grounding, "web_search_queries", "webSearchQueries"):
            found.append("Gemini's grounding with Google Search")
    return tuple(found)


def _amounts(counts: Mapping[str, Any]) -> dict[str, int]:
    def count(name: str) -> int:
        return max(0, int(counts.get(f"{name}_tokens", 0)))

    return {
        "input_tokens": max(count("input") - count("cache_read"), count("cache_write")),
        "cached_tokens": count("cache_read"),
        "cache_write_tokens": count("cache_write"),
        "cache_write_1h_tokens": count("cache_write_1h"),
        "output_tokens": count("output"),
    }


def _token_counts(value: Any) -> Iterator[int]:
    """Yield each token count at any depth, and each dictionary's sum without its totals."""
    if isinstance(value, dict):
        named = {key.lower(): it for key, it in value.items() if type(it) is int and it > 0}
        counts = {key: it for key, it in named.items() if "token" in key or "count" in key}
        yield from counts.values()
        yield sum(it for key, it in counts.items() if "total" not in key)
        for inner in value.values():
            yield from _token_counts(inner)
