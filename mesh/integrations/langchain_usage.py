"""
Gives a streamed reply of LangChain the usage that it has without streaming.

Of a stream, LangChain's clients keep only the usual counts, which they add up although a host may
repeat its totals in each chunk. They drop a stated cost, and Anthropic's searches and further
requests. `ChatOpenAI` asks only OpenAI's own servers for the usage. No callback can change that, so
the clients' methods are wrapped. For a request that is not metered, the wrappers only pass it on.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

#: In a chunk's `response_metadata`: a list, since LangChain joins the lists of a reply's chunks.
_REPORTS: Final = "mesh_usage"
_wrapping: Final = threading.Lock()
_wrapped: Final[set[str]] = set()


def wrap_clients(is_metered: Callable[[], bool]) -> None:
    """Wrap the clients that the program has imported by now."""
    for module, owner, method, wrapper in _WRAPPERS:
        client = getattr(sys.modules.get(module), owner, None)
        with _wrapping:
            if method not in _wrapped and hasattr(client, method):
                _wrapped.add(method)
                setattr(client, method, _around(getattr(client, method), wrapper, is_metered))


def restore_usage(message: Any) -> None:
    """Give a whole *message* the last usage that its stream has reported."""
    if reports := getattr(message, "response_metadata", {}).pop(_REPORTS, None):
        # A reply from LangChain's cache keeps its `total_cost` of 0.
        message.usage_metadata = {**(message.usage_metadata or {}), **reports[-1]["counts"]}
        message.response_metadata.update(reports[-1]["details"])


def _around(
    method: Callable[..., Any], wrapper: Callable[..., Any], is_metered: Callable[[], bool]
) -> Callable[..., Any]:
    @wraps(method)
    def wrapped(client: Any, *args: Any, **kwargs: Any) -> Any:
        result = method(client, *args, **kwargs)
        return wrapper(result, client, *args, **kwargs) if is_metered() else result

    return wrapped


def _asking_for_usage(asks: bool, client: Any, *_: Any, **__: Any) -> bool:  # noqa: FBT001
    return asks or client.stream_usage is None


def _with_openais_usage(converted: Any, _client: Any, chunk: Any, *_: Any, **__: Any) -> Any:
    if converted is not None and chunk.get("usage"):
        _note(converted.message, {"token_usage": chunk["usage"]})
    return converted


def _with_anthropics_usage(converted: Any, _client: Any, event: Any, **_: Any) -> Any:
    if event.type == "message_delta":
        _note(converted[0], {"usage": event.usage.model_dump(mode="json", warnings=False)})
    return converted


def _note(chunk: Any, details: dict[str, Any]) -> None:
    if counts := getattr(chunk, "usage_metadata", None):
        chunk.response_metadata[_REPORTS] = [{"counts": counts, "details": details}]


_OPENAI: Final = ("langchain_openai.chat_models.base", "BaseChatOpenAI")
_ANTHROPIC: Final = ("langchain_anthropic.chat_models", "ChatAnthropic")
_WRAPPERS: Final[tuple[tuple[str, str, str, Callable[..., Any]], ...]] = (
    (*_OPENAI, "_should_stream_usage", _asking_for_usage),
    (*_OPENAI, "_convert_chunk_to_generation_chunk", _with_openais_usage),
    (*_ANTHROPIC, "_make_message_chunk_from_anthropic_event", _with_anthropics_usage),
)
