"""The rows of a batch as JSON lines or CSV."""

from __future__ import annotations

import csv
import io
import json
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from typing import Final, TypedDict

from crdt.classes import define, field
from mesh.core.errors import StorageError
from mesh.features.query.export import cell, json_line
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.storage.mounts import has_temporary_folder, temporary_folder
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.syntax.text import Json

#: The most columns for the keys of the inputs, and for those of the results.
KEY_COLUMNS_MAX: Final = 1_000


class Row(TypedDict):
    """A task of a batch. `reason` says why it has failed."""

    id: str
    stage: Stage | None
    input: Json
    result: Json
    reason: str | None
    cost_usd: float | None


@define
class _Columns:
    """The columns of the inputs or of the results: one for each key, and one for other values."""

    name: str
    keys: dict[str, None] = field(factory=dict)
    has_other_values: bool = False
    has_too_many_keys: bool = False

    def note(self, value: Json) -> None:
        if not _has_keys(value):
            self.has_other_values |= value is not None
        elif not self.has_too_many_keys:
            self.keys |= dict.fromkeys(value)
        if len(self.keys) > KEY_COLUMNS_MAX:
            self.has_too_many_keys = True
            self.keys.clear()

    @property
    def _has_own_column(self) -> bool:
        return self.has_other_values or not self.keys

    def header(self) -> Iterator[str]:
        if self._has_own_column:
            yield self.name
        yield from (f"{self.name}.{key}" for key in self.keys)

    def values(self, value: Json) -> Iterator[Json]:
        is_spread = bool(self.keys) and _has_keys(value)
        if self._has_own_column:
            yield None if is_spread else value
        yield from (value.get(key) if is_spread else None for key in self.keys)


def _has_keys(value: Json) -> bool:
    return isinstance(value, dict) and bool(value)


async def json_lines(rows: AsyncIterator[Row]) -> AsyncGenerator[str]:
    async for row in rows:
        yield json_line(row)


async def csv_lines(context: Context, rows: AsyncIterator[Row]) -> AsyncGenerator[str]:
    """Yield the header and the rows. The header needs every row, so the rows wait in a file."""
    inputs = _Columns("input")
    results = _Columns("result")
    slices = query_slices(context.node)
    try:
        folder = temporary_folder(context.node.home.path)
        with tempfile.TemporaryFile("w+", encoding="ascii", dir=folder) as spool:
            async for row in rows:
                inputs.note(row["input"])
                results.note(row["result"])
                spool.write(json.dumps(row) + "\n")
            for columns in (inputs, results):
                if columns.has_too_many_keys:
                    context.warn(
                        f"the {columns.name}s have over {KEY_COLUMNS_MAX:,} different keys, so "
                        f"each is in the column {columns.name} as JSON"
                    )
            yield _line(["id", *inputs.header(), "stage", *results.header(), "reason", "cost_usd"])
            spool.seek(0)
            for row in map(json.loads, spool):
                before = [row["id"], *inputs.values(row["input"]), row["stage"]]
                after = [*results.values(row["result"]), row["reason"], row["cost_usd"]]
                yield _line([*before, *after])
                await slices.next()
    except OSError as error:
        # `gettempdir` would raise again if every temporary folder is full.
        place = (tempfile.tempdir or "TMPDIR") if has_temporary_folder() else "the home"
        raise StorageError(
            f"cannot keep the rows in a temporary file: {error.strerror}",
            hint=f"free some space in {place}, or use --format jsonl",
        ) from error


def _line(values: Iterable[Json]) -> str:
    out = io.StringIO()
    csv.writer(out).writerow(map(_cell, values))
    return out.getvalue().encode(errors="replace").decode()


def _cell(value: Json) -> str | float | None:
    if isinstance(value, dict | list | bool):
        value = json.dumps(value, ensure_ascii=False)
    # `cell` would mark a carriage return as a control character.
    return cell(value.replace("\r\n", "\n") if isinstance(value, str) else value)
