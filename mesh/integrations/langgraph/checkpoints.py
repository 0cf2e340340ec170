"""
A checkpointer that stores each change as a JSON record, from which a later run rebuilds it.

LangGraph's own serializer imports and calls what a checkpoint names, and other members can write a
checkpoint. So values are serialized by `mesh.integrations.objects` instead.
"""

from __future__ import annotations

import json
from collections import Counter, OrderedDict, defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple, Protocol, Self

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
)
from langgraph.pregel import _loop
from langgraph.types import Send

from crdt.classes import frozen
from mesh.api.sdk.errors import Fail, Stopped
from mesh.api.sdk.process.helpers import masked
from mesh.integrations.langgraph.cells import Cells, Chain, Packed
from mesh.integrations.objects import NotStorable, add_class, restored, stored

add_class(
    Send,
    content=lambda send: [send.node, send.arg, send.timeout],
    instance=lambda content: Send(content[0], content[1], timeout=content[2]),
)
add_class(Counter, content=dict, instance=Counter)
add_class(OrderedDict, content=dict, instance=OrderedDict)
#: The only factories that a stored `defaultdict` may name, since any member can write that name.
_FACTORIES: Final = {it.__name__: it for it in (list, set, dict, int, float, str)}
add_class(
    defaultdict,
    content=lambda it: [getattr(it.default_factory, "__name__", ""), dict(it)],
    instance=lambda content: defaultdict(_FACTORIES.get(content[0]), content[1]),
)


class _NothingToStore:
    """A finished future, for synchronous and for async code."""

    def result(self) -> None:
        return None

    def __await__(self) -> Iterator[None]:
        return iter(())


# A subgraph inherits `durability="sync"`. With `checkpointer=False`, LangGraph 1.3.6 then waits for
# this attribute, which it has never set, and raises AttributeError.
_loop.PregelLoop._put_checkpoint_fut = _NothingToStore()  # type: ignore[assignment,unused-ignore]  # noqa: SLF001


class Place(NamedTuple):
    """
    The thread and the graph to which a checkpoint belongs.

    Attributes:
        thread: None for the run's own thread, whose id may differ between runs of the handler.
        namespace: Empty for the outermost graph.
    """

    thread: str | None
    namespace: str


ROOT: Final = Place(None, "")


@frozen
class Change:
    """
    A checkpoint, or the writes of one graph task.

    Attributes:
        head: The record's other keys, which say where the values belong.
        values: The values, as `objects.stored` returns them.
        task_id: The graph task whose writes these are; None for a checkpoint.
    """

    head: dict[str, Any]
    values: list[Any]
    task_id: str | None = None


class _Entry(NamedTuple):
    parent_id: str | None
    checkpoint: Packed
    metadata: Packed


class Checkpoints:
    """One conversation's checkpoints, built from its records. Only one thread may change them."""

    def __init__(self) -> None:
        self._cells = Cells()
        self._entries: dict[Place, dict[str, _Entry]] = {}
        #: By place, channel and version. None stands for an empty channel.
        self._values: dict[tuple[Place, str, Any], Packed | None] = {}
        #: By place and checkpoint, and then by graph task and index: path, channel and value.
        self._writes: dict[tuple[Place, str], dict[tuple[str, int], tuple[str, str, Packed]]] = {}

    def record_of(self, change: Change) -> dict[str, Any]:
        """Return the record of *change*. It must be stored, since later ones need its cells."""
        cells: list[Chain] = []
        values = [self._cells.pack(it, cells) for it in change.values]
        return {**change.head, "values": values, "cells": cells}

    def draft_of(self, change: Change) -> dict[str, Any]:
        """Return what `record_of` would, without any effect."""
        with self._cells.on_trial():
            return self.record_of(change)

    def add(self, record: dict[str, Any]) -> None:
        with reading():
            self._cells.add(record["cells"])
            place = Place(*record["place"])
            if "task" in record:
                self._add_writes(place, record)
            else:
                self._add_checkpoint(place, record)

    def _add_checkpoint(self, place: Place, record: dict[str, Any]) -> None:
        checkpoint, metadata, *values = record["values"]
        for (channel, version), value in zip(record["changed"].items(), values, strict=True):
            self._values[place, channel, version] = value
        for channel, version in record["emptied"].items():
            self._values[place, channel, version] = None
        entry = _Entry(record["parent"], checkpoint, metadata)
        self._entries.setdefault(place, {})[record["checkpoint"]] = entry

    def _add_writes(self, place: Place, record: dict[str, Any]) -> None:
        writes = self._writes.setdefault((place, record["checkpoint"]), {})
        listed = zip(record["channels"], record["values"], strict=True)
        for position, (channel, value) in enumerate(listed):
            key = (record["task"], WRITES_IDX_MAP.get(channel, position))
            # Only an error, an interrupt or an answer replaces an earlier write.
            if channel in WRITES_IDX_MAP or key not in writes:
                writes[key] = (record["path"], channel, value)

    def places(self) -> list[Place]:
        return list(self._entries)

    def ids(self, place: Place) -> list[str]:
        """Return the checkpoint ids in stored order. Sorting them would depend on clocks."""
        return list(self._entries.get(place, ()))

    def read(self, place: Place, checkpoint_id: str, thread_id: str) -> CheckpointTuple | None:
        entry = self._entries.get(place, {}).get(checkpoint_id)
        if entry is None:
            return None
        with reading():
            checkpoint = self._object(entry.checkpoint)
            checkpoint["channel_values"] = {
                channel: self._object(value)
                for channel, version in checkpoint["channel_versions"].items()
                if (value := self._values.get((place, channel, version))) is not None
            }
            parent = entry.parent_id
            return CheckpointTuple(
                config=_config(thread_id, place, checkpoint_id),
                checkpoint=checkpoint,
                metadata=self._object(entry.metadata),
                parent_config=_config(thread_id, place, parent) if parent else None,
                pending_writes=self._pending_writes(place, checkpoint_id),
            )

    def _pending_writes(self, place: Place, checkpoint_id: str) -> list[tuple[str, str, Any]]:
        """Return the writes in the order in which LangGraph has applied them."""
        writes = self._writes.get((place, checkpoint_id), {}).copy()
        order = sorted(writes, key=lambda key: (writes[key][0], *key))
        return [(key[0], writes[key][1], self._object(writes[key][2])) for key in order]

    def _object(self, packed: Packed) -> Any:
        return restored(self._cells.unpack(packed))


@contextmanager
def reading() -> Iterator[None]:
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        raise Fail(
            "a stored checkpoint is damaged, or does not fit this program's classes: "
            f"{error!r:.200}; restore those classes, and run: mesh redrive TASK. Only if all its "
            "steps may run again: mesh redrive --fresh TASK"
        ) from error


def _config(thread_id: str, place: Place, checkpoint_id: str) -> RunnableConfig:
    ids = {"thread_id": thread_id, "checkpoint_ns": place.namespace, "checkpoint_id": checkpoint_id}
    return {"configurable": ids}


class Log(Protocol):
    """Stores the record of each change, and adds it to the `Checkpoints`."""

    def note_read(self, namespace: str, *, is_blocking: bool) -> None:
        """Is called when the graph of *namespace* looks for a checkpoint, as when it starts."""

    def write(self, change: Change) -> None: ...

    async def awrite(self, change: Change) -> None: ...


class Saver(BaseCheckpointSaver[int]):
    """LangGraph's view of *checkpoints*, for a run on the thread *thread_id*."""

    def __init__(self, checkpoints: Checkpoints, log: Log, thread_id: str) -> None:
        super().__init__()
        self._checkpoints = checkpoints
        self._log = log
        self._thread_id = thread_id

    def with_allowlist(self, extra_allowlist: object) -> Self:  # noqa: ARG002 - for its serializer
        return self

    def _place(self, config: RunnableConfig) -> Place:
        ids = config["configurable"]
        thread = str(ids["thread_id"])
        return Place(None if thread == self._thread_id else thread, ids.get("checkpoint_ns") or "")

    def _read(self, place: Place, checkpoint_id: str) -> CheckpointTuple | None:
        thread_id = self._thread_id if place.thread is None else place.thread
        return self._checkpoints.read(place, checkpoint_id, thread_id)

    # -- reading --------------------------------------------------------------------------------

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        self._log.note_read(self._place(config).namespace, is_blocking=True)
        return self._find(config)

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        self._log.note_read(self._place(config).namespace, is_blocking=False)
        return self._find(config)

    def _find(self, config: RunnableConfig) -> CheckpointTuple | None:
        place = self._place(config)
        if checkpoint_id := config["configurable"].get("checkpoint_id"):
            return self._read(place, checkpoint_id)
        ids = self._checkpoints.ids(place)
        return self._read(place, ids[-1]) if ids else None

    def _listed_ids(self, config: RunnableConfig | None) -> Iterator[tuple[Place, str]]:
        wanted = config["configurable"] if config else {}
        for place in self._checkpoints.places():
            if config and place.thread != self._place(config).thread:
                continue
            if wanted.get("checkpoint_ns") not in {None, place.namespace}:
                continue
            for checkpoint_id in reversed(self._checkpoints.ids(place)):
                if wanted.get("checkpoint_id") in {None, checkpoint_id}:
                    yield place, checkpoint_id

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 - LangGraph's name
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        end = before["configurable"].get("checkpoint_id") if before else None
        count = 0
        for place, checkpoint_id in self._listed_ids(config):
            if limit is not None and count >= limit:
                return
            if end is not None and checkpoint_id >= end:
                continue
            found = self._read(place, checkpoint_id)
            if found and all(found.metadata.get(key) == it for key, it in (filter or {}).items()):
                count += 1
                yield found

    async def alist(
        self, config: RunnableConfig | None, **options: Any
    ) -> AsyncIterator[CheckpointTuple]:
        for found in self.list(config, **options):
            yield found

    # -- writing --------------------------------------------------------------------------------

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        self._log.write(self._checkpoint(config, checkpoint, metadata, new_versions))
        return _config(config["configurable"]["thread_id"], self._place(config), checkpoint["id"])

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        await self._log.awrite(self._checkpoint(config, checkpoint, metadata, new_versions))
        return _config(config["configurable"]["thread_id"], self._place(config), checkpoint["id"])

    def put_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        if _are_kept(writes):
            self._log.write(self._writes(config, writes, task_id, task_path))

    async def aput_writes(
        self,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str = "",
    ) -> None:
        if _are_kept(writes):
            await self._log.awrite(self._writes(config, writes, task_id, task_path))

    def _checkpoint(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> Change:
        # Unlike LangGraph's checkpointers, this one does not copy the values of *config* into the
        # metadata, since they may include an API key.
        values = checkpoint["channel_values"]
        changed = {name: it for name, it in new_versions.items() if name in values}
        head = {
            "checkpoint": checkpoint["id"],
            "parent": config["configurable"].get("checkpoint_id"),
            "place": self._place(config),
            "changed": changed,
            "emptied": {name: it for name, it in new_versions.items() if name not in values},
        }
        rest = {name: it for name, it in checkpoint.items() if name != "channel_values"}
        named = [("checkpoint", rest), ("metadata", metadata)]
        return Change(head, _stored([*named, *((name, values[name]) for name in changed)]))

    def _writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, path: str
    ) -> Change:
        head = {
            "channels": [channel for channel, _ in writes],
            "task": task_id,
            "path": path,
            "checkpoint": config["configurable"]["checkpoint_id"],
            "place": self._place(config),
        }
        # Like LangGraph's checkpointers, this one keeps only the text of an error.
        values = [(name, repr(it) if isinstance(it, BaseException) else it) for name, it in writes]
        return Change(head, _stored(values), task_id)


def _are_kept(writes: Sequence[tuple[str, Any]]) -> bool:
    """
    Whether to store a node's *writes*.

    An error is not stored, so that the node runs again. The exception is an error that goes to an
    `error_handler`, unless it is a stop or a cancellation.
    """
    written = dict(writes)
    error = written.get("__error__")
    if not isinstance(error, BaseException):
        return True
    is_own = isinstance(error, Exception) and not isinstance(error, Stopped)
    return is_own and "__error_source_node__" in written


def _stored(channels: Sequence[tuple[str, Any]]) -> Any:
    """Return the stored form of each channel's value."""
    values = []
    for channel, value in channels:
        try:
            values.append(stored(value))
        except NotStorable as error:
            raise NotStorable(f"in {channel!r} of the graph's state, {error}") from None
    # Secrets must be hidden before a text is cut into cells.
    return json.loads(masked({"data": json.dumps(values, ensure_ascii=False)})["data"])
