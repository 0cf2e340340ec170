"""
`task.emit`. The program appends to a file in its node's home, so a token costs no request.

`mesh.features.streams` has the rules by which readers get the items.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Callable
from json.encoder import encode_basestring
from pathlib import Path
from typing import Final, NamedTuple

from crdt.classes import define, field
from mesh.api.sdk.process.helpers import masked
from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.values import json_text
from mesh.core import emitted
from mesh.core.emitted import VALUE_BYTES_MAX, Mark, Place
from mesh.core.errors import UsageError
from mesh.storage.run_output import FILE_BYTES_MAX, OutputWriter, output_path

_NAME_CHARACTERS_MAX: Final = 200
#: A character takes at most six bytes in JSON, so a piece of this length fits into one value.
_PIECE_CHARACTERS: Final = VALUE_BYTES_MAX // 8


class _Item(NamedTuple):
    """An emitted item. If it is a piece of a model's reply, *request* identifies the request."""

    line: bytes
    value: object
    request: object


@define(eq=False)
class _Open:
    """
    The items of a step that is not stored yet.

    Attributes:
        head: Begins each of their lines.
        end: Where the last of them ends in the file.
    """

    scope: Scope
    id: str
    head: bytes
    end: int = 0
    items: list[_Item] = field(factory=list)

    def reply(self) -> str | None:
        """Return the text that an integration has emitted; None if it has emitted nothing."""
        values = [it.value for it in self.items if it.request is not None]
        return "".join(it for it in values if isinstance(it, str)) if values else None


class Emitter:
    """Writes one run's items, in any thread. A run that emits nothing has no file."""

    def __init__(
        self, home: Path | None, task: str, attempt: int, mask: Callable[[str], str]
    ) -> None:
        self._run = home, task, attempt
        self._mask = mask
        self._run_name = ""
        self._writer: OutputWriter | None = None
        self._lock = threading.Lock()
        #: By the step's key. The items outside steps have the run's key, which is empty.
        self._open: dict[str, _Open] = {}
        self._marked: set[str] = set()
        self._is_over = False
        #: How far the handler has come.
        self._place = Place()
        #: The place of the last item outside steps. Other code may lack a later call, as after a
        #: rollback, and would then skip all its items.
        self._last_item = Place()
        #: Up to this place, an earlier run has stored the items outside steps. So this run skips
        #: them.
        self._repeats_until: Place | None = None
        #: The ids of the calls that the handler has made outside steps.
        self._calls: set[str] = {""}

    def begin(self, line: Line) -> None:
        self._run_name = line.run_name
        self._repeats_until = emitted.place_in(line.outside_marks)

    def note_call(self, scope: Scope) -> None:
        """Record a call of a step, question or wait."""
        if scope.parent is not None and scope.parent.parent is None:
            with self._lock:
                self._place = Place(emitted.step_id(scope.key), 0)
                self._calls.add(self._place.call)

    def emit(self, scope: Scope, value: object, request: object = None) -> None:
        """Add an item to *scope*, or to the step around it if *scope* is over."""
        data = _encoded(value)
        with self._lock:
            while scope.parent is not None and (scope.has_ended or scope.key in self._marked):
                scope = scope.parent
            if self._is_over or (scope.parent is None and self._count_outside_item()):
                return
            step = self._open.get(scope.key)
            if step is None or step.scope is not scope:
                # A framework may try a unit again, under the same key.
                self._withdraw(scope.key)
                step = self._open[scope.key] = self._opened(scope)
            self._write(step, _Item(b"%b,%b]\n" % (step.head, data), value, request))

    def emit_text(self, scope: Scope, text: str, request: object) -> None:
        """Add a model's *text* of any length."""
        for at in range(0, len(text), _PIECE_CHARACTERS):
            self.emit(scope, text[at : at + _PIECE_CHARACTERS], request)

    def _count_outside_item(self) -> bool:
        """Count an item outside steps, and return whether it only repeats one of an earlier run."""
        place = self._place = Place(self._place.call, self._place.items + 1)
        self._last_item = place
        if (until := self._repeats_until) is None:
            return False
        return until.call not in self._calls or (place.call == until.call and place <= until)

    def _opened(self, scope: Scope) -> _Open:
        offset = 0 if self._writer is None else self._writer.size
        step = emitted.step_id(scope.key) or emitted.outside_id(self._run_name, offset)
        return _Open(scope, step, self._head(step, scope.name))

    def _head(self, step: str, name: str) -> bytes:
        shown = self._mask(name)[:_NAME_CHARACTERS_MAX] or None
        return f'["{step}",{json.dumps(shown)}'.encode()

    def _file(self) -> OutputWriter:
        if self._writer is None:
            home, task, attempt = self._run
            assert home is not None, "a task file has no steps"
            self._writer = OutputWriter(output_path(home, task, attempt))
        return self._writer

    def _write(self, step: _Open, item: _Item) -> None:
        writer = self._file()
        writer.write(item.line)
        step.end = writer.size
        if item.request is not None or (step.scope.is_unit and step.end <= FILE_BYTES_MAX):
            step.items.append(item)

    # -- withdrawing ----------------------------------------------------------------------------

    def withdraw(self, scope: Scope) -> None:
        """Withdraw the items of a step that has ended without a result."""
        if scope.key in self._open:
            with self._lock:
                if (step := self._open.get(scope.key)) is not None and step.scope is scope:
                    self._withdraw(scope.key)

    def withdraw_request(self, request: object) -> None:
        """Withdraw a reply that has broken off. Its step may go on, so its other items stay."""
        with self._lock:
            for key, step in list(self._open.items()):
                others = [it for it in step.items if it.request != request]
                if len(others) < len(step.items):
                    self._withdraw(key)
                    step.items = []
                    for item in others:
                        self._write(self._open.setdefault(key, step), item)

    def reset(self, step: str, name: str) -> None:
        """Withdraw the stored items with the id *step*, ahead of the record that says so."""
        with self._lock:
            if not self._is_over:
                self._file().write(self._head(step, name) + b"]\n")

    def _withdraw(self, key: str) -> None:
        step = self._open.pop(key, None)
        if step is not None and self._writer is not None:
            self._writer.write(step.head + b"]\n")

    # -- marking --------------------------------------------------------------------------------

    def mark(self, scope: Scope, result: str) -> str:
        """Return the mark to store with a step's JSON *result*. It makes the step's items stand."""
        if scope.key not in self._open:
            return ""
        with self._lock:
            if (step := self._open.pop(scope.key, None)) is None:
                return ""
            self._marked.add(scope.key)
            end = self._end_of(step)
        reply = step.reply()
        pieces = None if reply is None else emitted.pieces_of(reply, result)
        return Mark(step.id, end, pieces).text()

    def mark_outside(self) -> str:
        """Return the mark for the next record. It makes the earlier items outside steps stand."""
        with self._lock:
            self._repeats_until = None
            step = self._open.pop("", None)
            if step is None:
                return ""
            return Mark(step.id, self._end_of(step), None, self._last_item).text()

    def _end_of(self, step: _Open) -> int:
        assert self._writer is not None
        if step.end <= self._writer.stored:
            return step.end
        # The file has lost these items. A reader orders such marks by their ends, so give each mark
        # a later end than those stored before it.
        self._writer.size += 1
        return self._writer.size

    def close(self) -> None:
        with self._lock:
            self._is_over = True
            if self._writer is not None:
                self._writer.close()


def _encoded(value: object) -> bytes:
    """Return a value's JSON. Raises UsageError."""
    if type(value) is str:
        text = encode_basestring(value)
    else:
        text = json_text(value, "the value of task.emit", is_lenient=True)
    if "MESH_TASK_ID" in os.environ:
        text = masked({"data": text})["data"]
    data = text.encode(errors="replace")
    if len(data) > VALUE_BYTES_MAX:
        raise UsageError(
            f"the value of task.emit has {len(data):,} bytes, and the limit is {VALUE_BYTES_MAX:,}",
            hint="emit it in pieces, or attach a file and emit its id",
        )
    return data
