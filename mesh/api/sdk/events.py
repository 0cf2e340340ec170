"""Event iteration, with a cursor that can persist across runs of a program."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol, Self

from mesh.api.sdk.documents import Event
from mesh.core.errors import UsageError
from mesh.storage.replacing import replace_file


class Stream(Protocol):
    """A source of events, read from an in-process node, a node's socket or a SQLite file."""

    async def next(self) -> dict[str, Any]:
        """Return the next event. A `MeshError` ends the stream."""

    async def aclose(self) -> None: ...


class LazyStream(Stream, Protocol):
    """A stream that subscribes when it is opened, or else at its first read."""

    async def open(self) -> Stream: ...


class Events:
    """
    An endless asynchronous iterator over changes to tasks and other items, as `Event`.

    With `async with`, the stream has every event from the start of the block, and closes at its
    end. Otherwise it starts at the first read, and closes some time after it is garbage collected.
    """

    def __init__(
        self, stream: LazyStream, checkpoint: Checkpoint, abandon: Callable[[Stream], None]
    ) -> None:
        self._stream = stream
        self._checkpoint = checkpoint
        self._abandon = abandon

    def __del__(self) -> None:
        # This may run in another thread, so only mark the stream for closing.
        self._abandon(self._stream)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        # Asking for the next event acknowledges the previous one.
        self._checkpoint.save()
        event = Event(await self._stream.next())
        self._checkpoint.cursor = event.cursor
        return event

    async def __aenter__(self) -> Self:
        await self._stream.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the stream."""
        await self._stream.aclose()


class Checkpoint:
    """
    A reader's cursor in the event stream, optionally persisted in a file.

    An event's cursor is saved when the next event is requested, so after a crash the event that was
    being handled is delivered again.
    """

    def __init__(self, cursor: int | str | Path | None) -> None:
        self._path = None if cursor is None or isinstance(cursor, int) else Path(cursor)
        self._saved = self.cursor = cursor if isinstance(cursor, int) else self._read()

    def _read(self) -> int | None:
        if self._path is None:
            return None
        with suppress(FileNotFoundError):
            text = self._path.read_text(encoding="utf-8").strip()
            if not text.isdecimal():
                raise UsageError(
                    f"{self._path} does not contain a saved position in the event stream",
                    hint="delete the file to start again, or use another one",
                )
            return int(text)
        return None

    def save(self) -> None:
        """Write the event stream position to its file, if there is one and it has changed."""
        if self._path is None or self.cursor == self._saved:
            return
        replace_file(self._path, f"{self.cursor}\n")
        self._saved = self.cursor
