"""
Finds the usage in a response that `responses` does not read, such as a provider's new field.

The lists have the known names. A name is known if `responses` reads its count, or reads a total
that includes the count at the same price.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import product
from typing import Any, Final

_OPENAI: Final = {
    "accepted_prediction_tokens",
    "audio_tokens",
    "cache_write_tokens",
    "cache_write_tokens_details",
    "cached_tokens",
    "completion_tokens",
    "completion_tokens_details",
    "image_tokens",
    "input_tokens",
    "input_tokens_details",
    "output_tokens",
    "output_tokens_details",
    "prompt_tokens",
    "prompt_tokens_details",
    "reasoning_tokens",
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
_ANTHROPIC: Final = {
    "cache_creation",
    "cache_creation_input_tokens",
    "cache_read_input_tokens",
    "ephemeral_1h_input_tokens",
    "ephemeral_5m_input_tokens",
    "iterations",
    "server_tool_use",
    "thinking_tokens",
    "web_fetch_requests",
    "web_search_requests",
}
_GEMINI: Final = {
    "cache_tokens_details",
    "cached_content_token_count",
    "candidates_token_count",
    "candidates_tokens_details",
    "prompt_token_count",
    "thoughts_token_count",
    "token_count",
    "tool_use_prompt_token_count",
    "tool_use_prompt_tokens_details",
    "total_token_count",
}
_BEDROCK: Final = {
    "cache_details",
    "cache_read_input_token_count",
    "cache_write_input_token_count",
    "cache_write_input_tokens",
}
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
PROVIDERS_NAMES: Final = frozenset(
    _OPENAI | _LIKE_OPENAI | _ANTHROPIC | _GEMINI | _BEDROCK | _PYDANTIC_AI
)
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
#: Providers also put durations, speeds and their own figure of the cost into a usage. Such fields
#: count nothing that is billed, so they are ignored.
_NO_AMOUNT: Final = re.compile(r"(^|_)(time|ms|latency|per|cost)(_|$)")


def unread_counts(usage: object, known: frozenset[str]) -> Iterator[str]:
    """Yield the dotted path of each field of the plain *usage* with a count and no *known* name."""
    if isinstance(usage, list):
        for item in usage:
            yield from unread_counts(item, known)
    elif isinstance(usage, Mapping):
        for key, value in usage.items():
            name = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", key).lower()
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
