"""
A task's input: JSON text in the hidden registers `_input`, `_input_2`, `_input_3` and so on.

It is written once, with the task, and leaves memory with it. So are the *details* of a typed input,
which only the SDK reads; see `mesh.api.sdk.typed`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.json_values import compared_details, is_compared, pieces_of
from mesh.core.writes import SetRegister, Write
from mesh.worknode.lookup.reading import Readable, register
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import instant_value

INPUT: Final = "_input"
INPUT_DETAILS: Final = f"{INPUT}_details"
_PART: Final = re.compile(rf"{INPUT}(_details)?(_\d+)?")
#: Characters per field, so that four bytes each stay below a field's limit.
_PART_CHARACTERS: Final = 15_000
#: About a screen of text. It is below `_PART_CHARACTERS`, so that the first part is enough.
PREVIEW_CHARACTERS_MAX: Final = 2_000
_NOT_BEFORE: Final = "not_before"
#: The start of the year 3000.
_NEVER_MS: Final = 32_503_680_000_000


def split_text(name: str, text: str) -> dict[str, str]:
    """Divide a long text among the fields NAME, NAME_2, NAME_3 and so on."""
    offsets = enumerate(range(0, len(text), _PART_CHARACTERS), 1)
    return {_part_name(name, number): text[at : at + _PART_CHARACTERS] for number, at in offsets}


def joined_text(replica: Readable, item: WorknodeId, name: str) -> str:
    """Return the text that `split_text` has divided."""
    parts: list[str] = []
    while True:
        part = register(replica, item, NS_PLAIN, _part_name(name, len(parts) + 1))
        if not isinstance(part, str):
            return "".join(parts)
        parts.append(part)


def _part_name(name: str, number: int) -> str:
    return name if number == 1 else f"{name}_{number}"


def changes_input(replica: Readable, write: SetRegister) -> bool:
    """Return whether *write* changes the input of an item that is already complete."""
    if not write.name.startswith(INPUT) or not _PART.fullmatch(write.name):
        return False
    stored = register(replica, write.node, write.ns, write.name)
    if not replica.store.exists(write.node) or stored == write.value:
        return False
    # `with_input` adds the further parts of a long input while the task is deferred.
    is_deferred = register(replica, write.node, NS_PLAIN, _NOT_BEFORE) == instant_value(_NEVER_MS)
    return stored is not None or not is_deferred


def has_input(replica: Readable, task: WorknodeId) -> bool:
    return register(replica, task, NS_PLAIN, INPUT) is not None


def input_of(replica: Readable, task: WorknodeId) -> str | None:
    return joined_text(replica, task, INPUT) or None


def input_details(replica: Readable, task: WorknodeId) -> str:
    return joined_text(replica, task, INPUT_DETAILS)


def start_of_details(store: Store, task: WorknodeId) -> str:
    """Return the first piece of an input's details, in the same form for each release."""
    details = store.value(task, NS_PLAIN, INPUT_DETAILS)
    text = details if isinstance(details, str) else ""
    return text if is_compared(text) else compared_details(text)


def details_fields(details: str) -> dict[str, str]:
    return {_part_name(INPUT_DETAILS, at): it for at, it in enumerate(pieces_of(details), 1)}


def details_writes(task: WorknodeId, details: object) -> list[Write]:
    """Return the writes for the details of a new task's input, if it has any."""
    if not (isinstance(details, str) and details):
        return []
    return [SetRegister(task, NS_PLAIN, *piece) for piece in details_fields(details).items()]


def input_preview(replica: Readable, task: WorknodeId) -> str | None:
    """Return a task's input, or the start of a long one with an ellipsis. Cost: O(1)."""
    first_part = register(replica, task, NS_PLAIN, INPUT)
    return preview_of(first_part) if isinstance(first_part, str) else None


def preview_of(text: str) -> str:
    return text if len(text) <= PREVIEW_CHARACTERS_MAX else text[:PREVIEW_CHARACTERS_MAX] + "…"


def with_input(task: WorknodeId, creation: Sequence[Write], text: str) -> list[list[Write]]:
    """
    Return the batches that create a task with its input. Each of them fits in an entry.

    A peer may have only the first entries of a long input, so the task is deferred until the last.
    """
    first, *rest = (SetRegister(task, NS_PLAIN, *part) for part in split_text(INPUT, text).items())
    further = f"{INPUT_DETAILS}_"
    rest += [it for it in creation if type(it) is SetRegister and it.name.startswith(further)]
    if not rest:
        return [[*creation, first]]
    own = [it for it in creation if isinstance(it, SetRegister) and it.name == _NOT_BEFORE]
    deferral = SetRegister(task, NS_PLAIN, _NOT_BEFORE, instant_value(_NEVER_MS))
    return [
        [*(write for write in creation if write not in own + rest), first, deferral],
        *(list[Write]([part]) for part in rest),
        [*own] or [SetRegister(task, NS_PLAIN, _NOT_BEFORE, None)],
    ]


def deferred_for_input(task: WorknodeId, writes: list[Write]) -> list[Write]:
    """Like `with_input`, for the *writes* that create a task and already have its input's parts."""
    registers = {write.name: write for write in writes if isinstance(write, SetRegister)}
    if INPUT not in registers:
        return writes
    last = registers.get(_NOT_BEFORE, SetRegister(task, NS_PLAIN, _NOT_BEFORE, None))
    creation, *rest = (write for write in writes if write is not last)
    return [
        creation,
        SetRegister(task, NS_PLAIN, _NOT_BEFORE, instant_value(_NEVER_MS)),
        *rest,
        last,
    ]
