"""
What a resumed stream gives for the nodes that LangGraph skips.

A handler may build its result from a stream, so it must get the finished nodes' chunks again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from langchain_core.messages import BaseMessage
from langgraph.constants import START
from langgraph.types import StateSnapshot


def stored_chunks(
    history: Sequence[StateSnapshot], graph: Any, options: Mapping[str, Any]
) -> Iterator[Any]:
    """Yield the chunks of *history*, in the form that the *options* of `stream` ask for."""
    wanted = options.get("stream_mode") or graph.stream_mode
    modes = {wanted} if isinstance(wanted, str) else set(wanted)
    for mode, data in _events(history):
        if mode not in modes:
            continue
        if options.get("version") == "v2":
            yield _typed_chunk(graph, mode, data)
            continue
        chunk = [mode, data] if isinstance(wanted, list) else [data]
        if options.get("subgraphs"):
            chunk.insert(0, ())
        yield data if len(chunk) == 1 else tuple(chunk)


def _typed_chunk(graph: Any, mode: str, data: Any) -> dict[str, Any]:
    if mode != "values":
        return {"type": mode, "ns": (), "data": data}
    if (as_output := getattr(graph, "_output_mapper", None)) and isinstance(data, dict):
        data = as_output(data)
    return {"type": mode, "ns": (), "data": data, "interrupts": ()}


def _events(history: Sequence[StateSnapshot]) -> Iterator[tuple[str, Any]]:
    seen: set[str | None] = set()
    values = None
    for state in history:
        # LangGraph itself repeats the values and the updates of the last checkpoint.
        is_last = state is history[-1]
        metadata = state.metadata or {}
        if metadata.get("source") == "input" and state.next == (START,):
            continue
        if not is_last and state.values != values:
            yield "values", state.values
        values = state.values
        seen.update(it.id for it in messages_in(values))
        for task in state.tasks:
            place = {"langgraph_node": task.name, "langgraph_step": metadata.get("step", 0) + 1}
            for message in messages_in(task.result):
                if message.id is None or message.id not in seen:
                    yield "messages", (message, place)
            if not is_last:
                yield "updates", {task.name: task.result or None}


def messages_in(values: object) -> Iterator[BaseMessage]:
    """Yield the messages of a state or of a node's update."""
    for value in values.values() if isinstance(values, dict) else [values]:
        members = value if isinstance(value, list) else [value]
        yield from (it for it in members if isinstance(it, BaseMessage))
