"""
Finds the usage in a response that `responses` does not read, such as a provider's new field.

A name is known if its count is read, or is part of a total that is read and has the same price.
The lists have the known names that the readers of genai-prices lack.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cache
from itertools import product
from typing import Any, Final

from mesh.api.sdk.usage.usage_readers import shared_names

_OPENAI: Final = {
    "accepted_prediction_tokens",
    "cache_write_tokens_details",
    "image_tokens",
    "rejected_prediction_tokens",
    "text_tokens",
    "total_tokens",
    "ttl_30m_tokens",
}
#: What DeepSeek and OpenAI's Agents SDK add to OpenAI's format.
_LIKE_OPENAI: Final = {
    "prompt_cache_hit_tokens",
    "prompt_cache_miss_tokens",
    "request_usage_entries",
    "requests",
}
_ANTHROPIC: Final = {"iterations", "web_fetch_requests"}
_GEMINI: Final = {"total_token_count"}
_BEDROCK: Final = {"cache_read_input_token_count", "cache_write_input_token_count"}
_ANTHROPICS_COUNTS: Final = ("input", "output", "cache_creation_input", "cache_read_input")
_MODALITIES: Final = ("text", "audio", "image", "video", "document")
#: What PydanticAI adds to the providers' names, in `usage.details`.
_PYDANTIC_AI: Final = {
    "advisor_iterations",
    "cached_content_tokens",
    "compaction_ephemeral_1h_input_tokens",
    "compaction_iterations",
    "message_iterations",
    "thoughts_tokens",
    "tool_use_prompt_tokens",
    "tool_use_tokens",
    *(f"{it}_{count}_tokens" for it in ("advisor", "compaction") for count in _ANTHROPICS_COUNTS),
    *(
        f"{modality}_{part}_tokens"
        for modality, part in product(
            _MODALITIES, ("prompt", "cache", "candidates", "response", "tool_use_prompt")
        )
    ),
}
LANGCHAINS_NAMES: Final = frozenset(
    {
        "audio",
        "ephemeral_1h_input_tokens",
        "ephemeral_5m_input_tokens",
        "flex",
        "input_token_details",
        "input_tokens",
        "output_token_details",
        "output_tokens",
        "priority",
        "total_tokens",
        *(
            tier + part
            for tier in ("", "flex_", "priority_")
            for part in ("cache_creation", "cache_read", "reasoning")
        ),
    }
)
#: Providers also put durations, speeds and costs into a usage. None of these is a count.
_NO_AMOUNT: Final = re.compile(r"(^|_)(time|ms|latency|per|cost)(_|$)")


@cache
def providers_names() -> frozenset[str]:
    listed = _OPENAI | _LIKE_OPENAI | _ANTHROPIC | _GEMINI | _BEDROCK | _PYDANTIC_AI
    return frozenset({*listed, *map(_snake_case, shared_names())})


def _snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower()


def unread_counts(usage: object, known: frozenset[str]) -> Iterator[str]:
    """Yield the dotted path of each field of the plain *usage* with a count and no *known* name."""
    if isinstance(usage, list):
        for item in usage:
            yield from unread_counts(item, known)
    elif isinstance(usage, Mapping):
        for key, value in usage.items():
            name = _snake_case(key)
            if name in known:
                yield from (f"{key}.{path}" for path in unread_counts(value, known))
            elif not _NO_AMOUNT.search(name) and has_count(value):
                yield key


def has_count(value: Any) -> bool:
    """Whether the plain *value* has a positive number at any depth."""
    if isinstance(value, Mapping):
        return any(map(has_count, value.values()))
    if isinstance(value, list):
        return any(map(has_count, value))
    return type(value) in {int, float} and value > 0
