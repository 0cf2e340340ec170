"""Puts a list of chunks or events together again, so that each stream counts as one request."""

from __future__ import annotations

import operator
from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, Final

from mesh.api.sdk.usage.response_fields import member, plain, text_of, usage_of

#: The kinds of events in the streams of OpenAI's Responses, Anthropic and Bedrock.
_FIRST: Final = frozenset({"response.created", "message_start", "messageStart"})
_LAST: Final = frozenset(
    {"response.completed", "response.incomplete", "response.failed", "message_stop", "metadata"}
)
_BETWEEN: Final = frozenset(
    {
        *("content_block_start", "content_block_delta", "content_block_stop", "message_delta"),
        *("ping", "text", "input_json", "citation", "thinking", "signature", "compaction"),
        *("contentBlockStart", "contentBlockDelta", "contentBlockStop", "messageStop"),
    }
)
_LANGCHAINS_CHUNK: Final = "AIMessageChunk"


def whole_responses(items: Sequence[Any]) -> list[Any]:
    """Return one response for each stream in *items*, and their other members as they are."""
    streams: dict[object, list[Any]] = {}
    stream: list[Any] = []
    for position, item in enumerate(items):
        if not (stream and _continues(stream[-1], item)):
            stream = streams.setdefault(_stream_id(item) or position, [])
        stream.append(item)
    return [_whole(it) for it in streams.values()]


def _stream_id(chunk: Any) -> str:
    """Return the id that each chunk has, in a stream of OpenAI's Chat Completions or of Gemini."""
    if text_of(chunk, "object") == "chat.completion.chunk":
        return text_of(chunk, "id")
    is_from_gemini = text_of(chunk, "model_version", "modelVersion")
    return text_of(chunk, "response_id", "responseId") if is_from_gemini else ""


def _kind(event: Any) -> str:
    # An event of Bedrock has its kind as its only key.
    is_bedrocks = isinstance(event, Mapping) and len(event) == 1
    return text_of(event, "type") or (str(*event) if is_bedrocks else "")


def _is_event(kind: str) -> bool:
    return kind.startswith("response.") or kind in _FIRST | _BETWEEN | _LAST


def _continues(previous: Any, item: Any) -> bool:
    before = _kind(previous)
    kind = _kind(item)
    if before == kind == _LANGCHAINS_CHUNK:
        # The id can change within a stream, once the provider has named its reply.
        has_ended = usage_of(previous) is not None or member(previous, "chunk_position") == "last"
        return not has_ended or member(previous, "id") == member(item, "id")
    return _is_event(before) and _is_event(kind) and before not in _LAST and kind not in _FIRST


def _whole(stream: list[Any]) -> Any:
    if _kind(stream[0]) == _LANGCHAINS_CHUNK and not isinstance(stream[0], Mapping):
        return reduce(operator.add, stream)
    parts = [_response_in(event) for event in stream]
    reports = [it for it in parts if usage_of(it) is not None]
    if not reports:
        return parts[0]
    if _kind(stream[0]) == "message_start" and _kind(reports[-1]) == "message_delta":
        # Anthropic's last counts are totals, but may lack the input.
        usage = plain(usage_of(reports[0])) | plain(usage_of(reports[-1]))
        return {"model": member(reports[0], "model"), "usage": usage}
    # A chunk's usage includes that of the earlier ones.
    return reports[-1]


def _response_in(event: Any) -> Any:
    if usage_of(event) is not None:
        return event
    names = ("response", "message", "metadata") if _is_event(_kind(event)) else ("response",)
    inner = member(event, *names)
    return event if inner is None else inner
