"""
The model calls that a provider's response reports. No provider's client is imported.

A response has been paid for, so nothing here raises: what cannot be understood is counted
cautiously.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any, Final, NamedTuple

from mesh.api.sdk.usage.reported_costs import reported_usd
from mesh.api.sdk.usage.response_fields import (
    DETAILS_NAMES,
    USAGE_NAMES,
    details_of,
    member,
    plain,
    text_of,
    usage_of,
)
from mesh.api.sdk.usage.response_streams import whole_responses
from mesh.api.sdk.usage.unread_usage import (
    LANGCHAINS_NAMES,
    has_count,
    providers_names,
    unread_counts,
)
from mesh.api.sdk.usage.usage_readers import Reading, read_usage

_MODEL_NAMES: Final = ("model", "model_name", "model_version", "modelVersion")
#: What a response without any count is taken to have used. A guess at a long call of an agent.
UNKNOWN_TOKENS: Final = {"input_tokens": 20_000, "output_tokens": 2_000}
#: LangChain's messages that no model has written.
_UNPAID_MESSAGES: Final = frozenset({"human", "system", "tool"})
#: The requests that Anthropic lists in `usage.iterations`, and leaves out of its totals.
_FURTHER_REQUESTS: Final = frozenset({"compaction", "advisor_message"})
#: The other types in that list. The response's totals include such a turn if it is by the model
#: that has answered.
_TURNS: Final = frozenset({"message", "fallback_message"})
#: The calls of OpenAI's own tools in a response's output, and their units in genai-prices.
_TOOL_UNITS: Final = {"web_search_call": "web_searches", "file_search_call": "storage_searches"}
_UNPRICED_TOOLS: Final = frozenset({"image_generation_call", "code_interpreter_call"})
#: The blocks of Anthropic's content that show a cost beside the totals.
_BILLED_BLOCKS: Final = frozenset({"advisor_tool_result", "compaction", "web_search_tool_result"})
#: The actions of OpenAI's web search that cost only their tokens.
_FREE_ACTIONS: Final = frozenset({"open_page", "find_in_page"})
#: The values of a tier, a speed or a region that mean the usual price.
_USUAL_CONTEXTS: Final = frozenset(
    {
        *("", "auto", "default", "standard", "on_demand"),
        *("unspecified", "traffic_type_unspecified", "global", "not_available"),
    }
)
#: The members of a response whose usage is read, or repeats what is read.
_READ_MEMBERS: Final = frozenset(
    {
        *USAGE_NAMES,
        *DETAILS_NAMES,
        *("failed_attempts", "raw_usage", "token_usage", "tool_usage", "x_groq"),
    }
)
#: The members that hold a model's or a program's own data, in which any name may occur.
_DATA_MEMBERS: Final = frozenset({"metadata", "parsed", "additional_kwargs"})
#: Where the integration of PydanticAI names an advisor's model, in `provider_details`.
ADVISOR_MODEL: Final = "advisor_model"


class Call(NamedTuple):
    """
    One model call.

    Attributes:
        amounts: Its tokens, as `task.spend` takes them.
        doubt: Why `amounts` is a guess, if it is.
        units: All that the call has used, under the names of genai-prices.
        context: What else decides its price, such as a service tier.
        omissions: What the provider charges for, but `amounts` and `units` leave out.
        unread: The response's fields with a count that nothing here reads.
        cost: What the response states as its cost, in US dollars. It then needs no price.
        doubtful_cost: A stated cost that is too high to be dollars, or 0.
    """

    model: str
    provider: str
    amounts: dict[str, int]
    doubt: str | None = None
    units: Mapping[str, float] = {}
    context: Mapping[str, str] = {}
    omissions: tuple[str, ...] = ()
    unread: tuple[str, ...] = ()
    cost: float | None = None
    doubtful_cost: float = 0


def has_usage(value: object) -> bool:
    """Whether *value* looks like a model's response."""
    with suppress(Exception):
        return usage_of(value) is not None
    return False


def reports_tokens(response: object) -> bool:
    """Whether *response* has a usage that is not empty."""
    with suppress(Exception):
        usage = plain(usage_of(response))
        return any(has_count(count) for name, count in usage.items() if "token" in name.lower())
    return False


def paid_before(error: BaseException) -> list[object]:
    """
    Return the responses that were billed for a request that has ended with *error*.

    Clients keep them in attributes of the error, some of them private, so all are searched.
    """
    paid: list[object] = []
    for value in vars(error).values():
        paid += filter(reports_tokens, value if isinstance(value, list | tuple) else [value])
    return paid


def calls_of(response: object, model: str = "", provider: str = "") -> list[Call]:
    """
    Return the calls in a response, a list of messages, an error, or the result of a run.

    *model* and *provider* replace the names that the responses give.
    """
    try:
        return [call for it in _responses(response) for call in _calls(it, model, provider)]
    except Exception as error:  # noqa: BLE001 - any object may be given
        return [Call(model, provider, dict(UNKNOWN_TOKENS), f"reading it has raised {error!r:.80}")]


def _responses(given: Any) -> list[Any]:
    """
    Return the individual model responses in *given*.

    The totals of an agent's run would not do, since the length of each prompt decides its price.
    """
    if isinstance(given, BaseException) and (paid := paid_before(given)):
        return paid
    if callable(messages := getattr(given, "new_messages", None)):
        given = messages()
    given = getattr(given, "raw_responses", given)
    if isinstance(given, list | tuple):
        return whole_responses(list(filter(_is_paid, given)))
    return [] if _is_from_cache(given) else whole_responses([given])


def _is_from_cache(message: Any) -> bool:
    """LangChain's cache keeps the usage of a stored reply, and sets its cost to zero."""
    return bool(member(member(message, "usage_metadata"), "total_cost") == 0)


def _is_paid(message: Any) -> bool:
    if _is_from_cache(message):
        return False
    return member(message, "kind") != "request" and text_of(message, "type") not in _UNPAID_MESSAGES


def _calls(response: Any, model: str, provider: str) -> Iterator[Call]:
    """Yield the call of *response* itself, and those that its totals leave out."""
    own = _call(response, model, provider)
    # PydanticAI polls for a job in the background or in a batch, whose usage comes at its end.
    is_pending = text_of(response, "state") == "suspended" and own.doubt is not None
    if not is_pending:
        yield own
    yield from _iterations(response, own)
    yield from _advisors_calls(response, own)
    # PydanticAI lists the replies that a fallback has rejected.
    for attempt in member(response, "failed_attempts") or ():
        if text_of(attempt, "outcome") == "rejected" or reports_tokens(attempt):
            is_same_model = _model_of(attempt) == _model_of(response)
            yield from _calls(attempt, model if is_same_model else "", provider)


def _model_of(response: Any) -> str:
    return text_of(response, *_MODEL_NAMES) or text_of(details_of(response), *_MODEL_NAMES)


def _call(response: Any, model: str, provider: str) -> Call:
    details = details_of(response)
    model = model or _model_of(response)
    provider = provider or text_of(response, "provider_name") or _langchains_provider(details)
    given = usage_of(response)
    usage = plain(response if given is None else given)
    reading = _reading(usage, response, model, provider) if isinstance(usage, dict) else None
    if reading is None:
        return _guessed_call(response, usage, Call(model, provider, {}))
    units = _with_reasoning(reading.units, usage) | _tool_calls(response, details)
    call = Call(model, provider, _amounts(units))
    tokens = units.get("input_tokens", 0) + units.get("output_tokens", 0)
    if (cost := reported_usd(response, tokens)) is not None:
        return call._replace(cost=cost)
    unread = _unread_in_usage(usage, response, reading.hosts_names)
    if given is not None:
        unread = chain((f"usage.{path}" for path in unread), _unread_beside_usage(response))
    return call._replace(
        doubtful_cost=reported_usd(response, math.inf) or 0,
        units=units,
        context=_price_context(response, details, usage),
        omissions=_omissions(response),
        unread=tuple(unread),
    )


def _guessed_call(response: Any, usage: Any, call: Call) -> Call:
    """Fill *call* for a response whose plain *usage* no reader understands."""
    highest = max(_token_counts(usage), default=0)
    amounts = {"output_tokens": highest} if highest else {}
    if (cost := reported_usd(response, highest)) is not None:
        return call._replace(amounts=amounts, cost=cost)
    call = call._replace(doubtful_cost=reported_usd(response, math.inf) or 0)
    kind = type(response).__name__
    if highest:
        doubt = f"the usage of a {kind} has an unknown format"
        return call._replace(amounts=amounts, doubt=doubt)
    return call._replace(amounts=dict(UNKNOWN_TOKENS), doubt=f"this {kind} has no usage")


def _langchains_provider(details: Any) -> str:
    # The clients of OpenAI and Anthropic give their own names for any host.
    provider = text_of(details, "model_provider")
    return "" if provider in {"openai", "anthropic"} else provider


def _iteration_list(response: Any) -> list[Any]:
    usage = member(response, "usage") or member(details_of(response), "usage")
    iterations = member(usage, "iterations")
    return iterations if isinstance(iterations, list) else []


def _iterations(response: Any, own: Call) -> Iterator[Call]:
    """Yield Anthropic's compactions, advisors, and attempts declined before a fallback."""
    iterations = _iteration_list(response)
    fallbacks = {
        text_of(it, "model") for it in iterations if text_of(it, "type") == "fallback_message"
    }
    for usage in iterations:
        kind = text_of(usage, "type")
        model = text_of(usage, "model")
        is_declined = kind == "message" and fallbacks and model and model not in fallbacks
        # A declined attempt is billed only if it has produced output.
        if kind in _FURTHER_REQUESTS or (is_declined and member(usage, "output_tokens")):
            is_own_model = model in {"", _model_of(response)}
            yield _part_of(own, own.model if is_own_model else model, usage)


def _advisors_calls(response: Any, own: Call) -> Iterator[Call]:
    """Yield an advisor's requests as one call, since PydanticAI keeps only their sums."""
    details = member(member(response, "usage"), "details")
    if not isinstance(details, Mapping) or not details.get("advisor_input_tokens"):
        return
    prefix = "advisor_"
    usage = {it.removeprefix(prefix): details[it] for it in details if it.startswith(prefix)}
    model = text_of(details_of(response), ADVISOR_MODEL)
    call = _part_of(own, model, {"output_tokens": 0, **usage})
    if not model and own.cost is None:
        call = call._replace(omissions=("what an advisor costs beyond an unknown model's price",))
    yield call


def _part_of(own: Call, model: str, usage: Any) -> Call:
    """Return a further call within the request *own*. Another model does not get its `speed`."""
    context = {
        name: it for name, it in own.context.items() if name != "speed" or model == own.model
    }
    call = _call({"usage": usage}, model, own.provider)
    # The cost that a response states is that of all its calls.
    return call._replace(context=context, unread=(), cost=None if own.cost is None else 0.0)


def _reading(usage: dict[str, Any], response: Any, model: str, provider: str) -> Reading | None:
    """Read the counts under the names of genai-prices, where `input_tokens` has all input."""
    if "cache_read_tokens" in usage:
        # PydanticAI has these names already. It gives zeros if its provider has reported nothing.
        return Reading(usage) if usage.get("input_tokens") or usage.get("output_tokens") else None
    if _is_langchains(usage, response):
        return Reading(_langchains_counts(usage)) if "input_tokens" in usage else None
    if "prompt_token_count" in usage:
        usage = {re.sub(r"_(.)", lambda it: it[1].upper(), key): usage[key] for key in usage}
    return read_usage(usage, model, provider)


def _is_langchains(usage: dict[str, Any], response: Any) -> bool:
    return member(response, "response_metadata") is not None or "input_token_details" in usage


def _langchains_counts(usage: dict[str, Any]) -> dict[str, Any]:
    inputs = usage.get("input_token_details", {})
    for_an_hour = inputs.get("ephemeral_1h_input_tokens", 0)
    by_duration = inputs.get("ephemeral_5m_input_tokens", 0) + for_an_hour

    def count(kind: str) -> Any:
        # The key may have a service tier as its prefix, as in `priority_cache_read`.
        return sum(tokens for name, tokens in inputs.items() if name.endswith(kind))

    return {
        "input_tokens": usage["input_tokens"],
        "output_tokens": usage.get("output_tokens", 0),
        "cache_read_tokens": count("cache_read"),
        "cache_write_tokens": max(count("cache_creation"), by_duration),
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
    units: Counter[str] = Counter()
    for item in _output(response):
        unit = _TOOL_UNITS.get(text_of(item, "type"))
        if unit and text_of(member(item, "action"), "type") not in _FREE_ACTIONS:
            units[unit] += 1
    by_anthropic = member(member(details, "usage"), "server_tool_use")
    by_openai = member(member(response, "tool_usage"), "web_search")
    counts = member(by_anthropic, "web_search_requests"), member(by_openai, "num_requests")
    for billed in counts:
        if type(billed) is int:
            units["web_searches"] = billed
    return {unit: count for unit, count in units.items() if count > 0}


def _output(response: Any) -> list[Any]:
    """Return the items of OpenAI's output, which LangChain has as a message's content."""
    output = member(response, "output", "content")
    return output if isinstance(output, list) else []


def _output_types(response: Any) -> set[str]:
    return {text_of(item, "type") for item in _output(response)}


def _price_context(response: Any, details: Any, usage: dict[str, Any]) -> dict[str, str]:
    """Return what decides the price apart from the counts, under the names of genai-prices."""
    places = (response, usage, details, member(details, "usage"))

    def unusual(*names: str) -> str:
        found = (member(place, name) for place in places for name in names)
        # Bedrock's tier is an object with a `type`.
        texts = (it if isinstance(it, str) else text_of(it, "type") for it in found)
        return next((it.lower() for it in texts if it.lower() not in _USUAL_CONTEXTS), "")

    context = {name: unusual(name) for name in ("speed", "processing", "inference_geo")}
    # Vertex AI has values such as `ON_DEMAND_FLEX`.
    tier = unusual("service_tier", "serviceTier", "traffic_type", "trafficType")
    context["processing" if tier == "batch" else "service_tier"] = tier.removeprefix("on_demand_")
    return {name: value for name, value in context.items() if value}


def _omissions(response: Any) -> tuple[str, ...]:
    found = [f"OpenAI's {it}" for it in sorted(_UNPRICED_TOOLS & _output_types(response))]
    details = member(response, "response_metadata")
    if details is not None and member(details, "usage") is None:
        # Of a stream, LangChain keeps only the totals of Anthropic's usage.
        blocks = sorted(_BILLED_BLOCKS & _output_types(response))
        found += [f"the cost of Anthropic's {it} in a stream of LangChain" for it in blocks]
    history = member(response, "automatic_function_calling_history")
    if isinstance(history, list) and any(text_of(it, "role") == "model" for it in history):
        found.append("the earlier requests of Gemini's automatic function calling")
    candidates = member(response, "candidates")
    for candidate in candidates if isinstance(candidates, list) else ():
        grounding = member(candidate, "grounding_metadata", "groundingMetadata")
        if member(grounding, "web_search_queries", "webSearchQueries"):
            found.append("Gemini's grounding with Google Search")
    return tuple(found)


def _unread_beside_usage(response: Any) -> Iterator[str]:
    """Yield the other fields of *response* that report a usage which nothing here reads."""
    details = details_of(response)
    if member(response, "response_metadata") is not None:
        providers_usage = plain(member(details, "usage", "token_usage"))
        yield from (f"usage.{path}" for path in unread_counts(providers_usage, providers_names()))
    for iteration in _iteration_list(response):
        if (kind := text_of(iteration, "type")) not in _FURTHER_REQUESTS | _TURNS:
            yield f"usage.iterations of the type {kind!r:.40}"
    tools = plain(member(response, "tool_usage"))
    known_tools = providers_names() | {"web_search", "num_requests"}
    yield from (f"tool_usage.{path}" for path in unread_counts(tools, known_tools))
    yield from _other_usages(response)
    yield from _other_usages(details)


def _unread_in_usage(
    usage: dict[str, Any], response: Any, hosts_names: frozenset[str]
) -> Iterator[str]:
    known = providers_names() | hosts_names
    if "cache_read_tokens" in usage:
        # PydanticAI's other fields are units, which are either priced or named as omissions.
        return (f"details.{it}" for it in unread_counts(usage.get("details"), known))
    return unread_counts(usage, LANGCHAINS_NAMES if _is_langchains(usage, response) else known)


def _other_usages(holder: Any) -> Iterator[str]:
    """Yield the members of *holder* that are or contain a usage, apart from the known ones."""
    members = holder
    if not isinstance(holder, Mapping):
        members = getattr(holder, "__dict__", {}) | (getattr(holder, "model_extra", None) or {})
    for name, value in members.items():
        if name in _READ_MEMBERS or name in _DATA_MEMBERS:
            continue
        is_usage = "usage" in str(name).lower() and has_count(plain(value))
        if is_usage or any(map(reports_tokens, value if isinstance(value, list) else [value])):
            yield str(name)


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
