"""
Replay of a recording: the same inputs, fed to an engine built from the same database.

The effects of each batch must match the recorded digest, and the final state the recorded hash.
Replay stops at the first batch that differs, because later differences would follow from it.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

from crdt.classes import define, field, frozen
from mesh.core.effects import Effect, Persist
from mesh.core.errors import StorageError
from mesh.core.inputs import Input, Now
from mesh.core.records import Record
from mesh.node import step
from mesh.node.ports import EnginePort, StorePort
from mesh.node.recorder import DATABASE, INPUTS, VERSION, frames
from mesh.node.recording_codec import digest


@frozen
class ReplayResult:
    """
    The result of rerunning a node's recorded inputs and comparing with the original run.

    Attributes:
        mismatch: A description of the first difference, or None.
        state_hash: The hash of the final state in the rerun.
        recorded_state_hash: The hash of the original run's final state; empty if that run crashed.
    """

    batches: int
    inputs: int
    mismatch: str | None
    state_hash: bytes
    recorded_state_hash: bytes

    @property
    def is_equal(self) -> bool:
        """Whether rerunning the recorded inputs gave the same results as the original run."""
        return self.mismatch is None


class ReplayStore(StorePort, Protocol):
    """The temporary copy of a recording's database, against which its inputs are rerun."""

    def close(self) -> None:
        """Close the database file."""


@define(eq=False)
class Replayer[S: ReplayStore]:
    """
    Reruns a node's recorded inputs on a freshly loaded state machine, and compares the results.

    *load* builds the state machine from the database, the recorded settings and the time.
    """

    _store: S
    _load: Callable[[S, Any, Now], EnginePort]
    _state_hash: Callable[[Any], bytes]
    _extra: Any = None
    _engine: EnginePort | None = None
    _effects: list[Effect] = field(factory=list)
    _batches: int = 0
    _inputs: int = 0
    _recorded_hash: bytes = b""

    def run(self, recorded: Iterator[tuple[object, ...]]) -> ReplayResult:
        """Rerun the recorded steps in order, stopping at the first whose result differs."""
        mismatch = None
        for frame in recorded:
            mismatch = self._frame(frame)
            if mismatch is not None:
                break
        state_hash = self._state_hash(self._engine) if self._engine is not None else b""
        if mismatch is None and self._recorded_hash not in (b"", state_hash):
            mismatch = "the final state's hash differs from the recorded one"
        return ReplayResult(self._batches, self._inputs, mismatch, state_hash, self._recorded_hash)

    def _frame(self, frame: tuple[object, ...]) -> str | None:
        match frame:
            case ("record", version, seed, extra):
                if version != VERSION:
                    raise StorageError(
                        f"cannot replay a recording in format version {version}, only {VERSION}"
                    )
                self._extra = (seed, extra)
            case (str(kind), int(mono_ms), int(wall_ms), *rest):
                return self._timed_frame(kind, Now(mono_ms, wall_ms), rest)
            case ("commit", bool(is_durable)):
                self._commit(is_durable=is_durable)
            case ("end", bytes(state_hash)):
                self._recorded_hash = state_hash
            case ("full",):
                pass
            case _:
                raise _version_error(frame)
        return None

    def _timed_frame(self, kind: str, now: Now, rest: list[object]) -> str | None:
        match kind, rest:
            case "loaded", []:
                self._engine = self._load(self._store, self._extra, now)
                self._effects = []
            case "start", []:
                self._step(lambda e: step.start(e, now))
            case "input", [item]:
                self._inputs += 1
                self._step(lambda e: step.handle(e, _input(item), now))
            case "flush", [bytes(expected)]:
                self._batches += 1
                self._step(lambda e: step.flush(e, now))
                if digest(self._effects) != expected:
                    return f"batch {self._batches} (after input {self._inputs}) has other effects"
            case _:
                raise _version_error((kind, *rest))
        return None

    def _step(self, call: Callable[[EnginePort], list[Effect]]) -> None:
        if self._engine is None:
            raise StorageError(
                "the recording is damaged: it has a step before the node's state is loaded"
            )
        try:
            self._effects += call(self._engine)
        except step.BatchFailed:
            # If the recorded run failed here too, a new engine follows; otherwise the digest of
            # this batch will differ.
            return

    def _commit(self, *, is_durable: bool) -> None:
        assert self._engine is not None
        records: list[Record] = []
        for effect in self._effects:
            if isinstance(effect, Persist):
                records += effect.records
        self._effects = []
        if is_durable:
            if records:
                self._store.commit(records)
            self._engine.committed()


def _version_error(frame: tuple[object, ...]) -> StorageError:
    return StorageError(
        f"the recording was made by another version, and has an unknown record: {str(frame)[:60]}"
    )


def _input(item: object) -> Input:
    return item  # type: ignore[return-value]  # `restore` made it, of a known class


def replay_with[S: ReplayStore](
    folder: Path,
    *,
    open_store: Callable[[Path], S],
    load: Callable[[S, Any, Now], EnginePort],
    state_hash: Callable[[Any], bytes],
) -> ReplayResult:
    """
    Rerun the node inputs recorded in *folder*, and compare the results with the original run.

    It works on a temporary copy of the recorded database, so the recording is not modified.

    Raises:
        StorageError: The recording is unreadable or from another version.
    """
    with tempfile.TemporaryDirectory(prefix="mesh-replay-") as scratch:
        database = Path(scratch) / DATABASE
        try:
            shutil.copyfile(folder / DATABASE, database)
        except OSError as error:
            raise StorageError(
                f"{folder} contains no recording that can be replayed: {error.strerror}"
            ) from error
        store = open_store(database)
        try:
            return Replayer(store, load, state_hash).run(frames(folder / INPUTS))
        finally:
            store.close()
