"""
The model calls that a provider's response reports. No provider's client is imported.

A response has been paid for, so nothing here raises: what cannot be understood is counted
cautiously.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

#: The formats of usage in genai-prices, each after a key that tells it from those below. Other
#: providers use one of these too.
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


class Call(NamedTuple):
    """One model call. *amounts* are those of `task.spend`; a *doubt* says why they are a guess."""

    model: str
    provider: str
    amounts: dict[str, int]
    doubt: str | None = None


def calls_of(response: object) -> list[Call]:
    """Return the calls in a response, in a list of messages, or in the result of an agent's run."""
    try:
        return [_call(it) for it in _responses(response)]
    except Exception as error:  # noqa: BLE001 - any object may be given
        return [Call("", "", dict(UNKNOWN_TOKENS), f"reading it has raised {error!r:.80}")]


def _responses(given: Any) -> list[Any]:
    """A run's own totals would not do, since the length of each prompt decides its price."""
    if callable(messages := getattr(given, "new_messages", None)):
        given = messages()
    given = getattr(given, "raw_responses", given)
    if isinstance(given, list | tuple):
        return [it for it in given if _member(it, "kind") != "request"]
    # The last event of a stream contains its response.
    if _member(given, *_USAGE_NAMES) is None and (inner := _member(given, "response")) is not None:
        return [inner]
    return [given]


def _member(value: Any, *names: str) -> Any:
    found = (
        value.get(it) if isinstance(value, Mapping) else getattr(value, it, None) for it in names
    )
    return next((it for it in found if it is not None), None)


def _text(value: Any, *names: str) -> str:
    return found if isinstance(found := _member(value, *names), str) else ""


def _call(response: Any) -> Call:
    model, provider = _text(response, *_MODEL_NAMES), _text(response, "provider_name")
    usage = _member(response, *_USAGE_NAMES)
    plain = _plain(response if usage is None else usage)
    if isinstance(plain, dict) and (counts := _counts(plain)) is not None:
        return Call(model, provider, _amounts(counts))
    kind = type(response).__name__
    if highest := max(_token_counts(plain), default=0):
        doubt = f"the usage of a {kind} has an unknown format"
        return Call(model, provider, {"output_tokens": highest}, doubt)
    return Call(model, provider, dict(UNKNOWN_TOKENS), f"this {kind} has no usage")


def _plain(value: Any, depth: int = 0) -> Any:
    """Return the objects of a client as dictionaries, without their missing values."""
    if hasattr(value, "model_dump"):
        value = value.model_dump(by_alias=True)
    elif dataclasses.is_dataclass(value):
        value = {it.name: getattr(value, it.name) for it in dataclasses.fields(value)}
    elif not isinstance(value, Mapping) and hasattr(value, "__dict__"):
        value = vars(value)
    if depth < _NESTING_MAX and isinstance(value, Mapping):
        return {str(key): _plain(it, depth + 1) for key, it in value.items() if it is not None}
    if depth < _NESTING_MAX and isinstance(value, list):
        return [_plain(it, depth + 1) for it in value]
    return value


def _counts(usage: dict[str, Any]) -> Mapping[str, Any] | None:
    """Return the counts under the names of genai-prices, where `input_tokens` has all input."""
    if "cache_read_tokens" in usage:
        # PydanticAI has these names already. It gives zeros if its provider has reported nothing.
        return usage if usage.get("input_tokens") or usage.get("output_tokens") else None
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
    """Yield each count of tokens, and the sum of those that stand side by side."""
    if isinstance(value, dict):
        named = {key.lower(): it for key, it in value.items() if type(it) is int and it > 0}
        counts = {key: it for key, it in named.items() if "token" in key or "count" in key}
        yield from counts.values()
        yield sum(it for key, it in counts.items() if "total" not in key)
        for inner in value.values():
            yield from _token_counts(inner)
