"""Fuzz targets: their definition, their registry, and the time and memory limits per input."""

from __future__ import annotations

import importlib
import signal
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Final

from attrs import frozen

FOLDER: Final = Path(__file__).resolve().parent
ROOT: Final = FOLDER.parents[1]
CORPUS: Final = FOLDER / "corpus"
CRASHERS: Final = FOLDER / "crashers"
#: Far longer than any input needs; a hang counts as a failure.
INPUT_S_MAX: Final = 10
KIB: Final = 1024

#: Target → the module that has it. A target's module is imported only when it is run, so that
#: the instrumented imports are those that it needs.
MODULES: Final = {
    "channel": "channels",
    "identity": "channels",
    "frames": "channels",
    "wire": "decoders",
    "codec": "decoders",
    "entry": "decoders",
    "header": "decoders",
    "body": "decoders",
    "data": "decoders",
    "ticket": "decoders",
    "peer": "decoders",
    "row": "decoders",
    "encrypted": "encryption",
    "box": "encryption",
    "shares": "encryption",
    "manifest": "prunings",
    "pruning": "prunings",
    "kept": "prunings",
    "stubs": "prunings",
    "bundle": "prunings",
    "greeting": "engines",
    "engine": "engines",
    "replica": "replicas",
    "snapshot": "disks",
    "storage": "disks",
    "beads": "trackers",
    "relay": "relays",
    "relay_url": "relays",
}


class InvariantError(AssertionError):
    """A fuzz target violated one of its invariants."""


@frozen
class Target:
    """
    One decoder under fuzzing.

    Attributes:
        run: Takes any bytes. It catches the decoder's documented errors; any other is a bug.
        seeds: Inputs to begin with, made by the project's own encoders.
        size_max: The largest input, in bytes.
        memory: Bytes that one input may allocate at most, and bytes more for each of its bytes.
        is_packed: Whether inputs are MessagePack, whose shape the mutator then keeps.
        prefix: Bytes before the MessagePack that select how it is interpreted.
    """

    name: str
    run: Callable[[bytes], None]
    seeds: Callable[[], Iterable[bytes]]
    size_max: int = 4 * KIB
    memory: tuple[int, int] = (256 * KIB, 100)
    is_packed: bool = True
    prefix: int = 0


def find(name: str) -> Target:
    """Return the fuzz target *name*, importing the code that it tests."""
    module = importlib.import_module(f"tests.fuzz.{MODULES[name]}")
    return next(target for target in module.TARGETS if target.name == name)


def saved_inputs(name: str) -> list[Path]:
    """Return a target's saved inputs: its corpus and its past failures."""
    folders = (CORPUS / name, CRASHERS / name)
    return sorted(path for folder in folders if folder.is_dir() for path in folder.iterdir())


def run_measured(target: Target, data: bytes) -> int:
    """Run one input and return its peak allocation. Raises if that exceeds the limit."""
    base, per_byte = target.memory
    tracemalloc.start()
    try:
        target.run(data)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    if peak > base + per_byte * len(data):
        raise InvariantError(f"{target.name}: {peak} bytes allocated for an input of {len(data)}")
    return peak


@contextmanager
def time_limit() -> Iterator[None]:
    """Raise if the block does not finish within `INPUT_S_MAX` seconds."""

    def on_alarm(_signal: int, _frame: FrameType | None) -> None:
        raise InvariantError(f"not done within {INPUT_S_MAX} s")

    before = signal.signal(signal.SIGALRM, on_alarm)
    signal.alarm(INPUT_S_MAX)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, before)
