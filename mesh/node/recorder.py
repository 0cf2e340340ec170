"""
Recordings: a copy of the database, and every input that the engine received afterwards.

    mesh.db      the database at the start of the recording
    inputs.rec   frames of [length u32][packed tuple]:
                 ("record", version, random seed, extra)
                 ("loaded", mono_ms, wall_ms)           the engine was built from the database
                 ("start", mono_ms, wall_ms)
                 ("input", mono_ms, wall_ms, input)
                 ("flush", mono_ms, wall_ms, digest)    of all effects of the batch
                 ("commit", durable)
                 ("full",)
                 ("end", state hash)

A recording contains what peers and users wrote, so it is as private as the home. Reaching the size
limit, a disk error or an unencodable input ends the recording, but not the node.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO, Final

from crdt.classes import define
from crdt.errors import CodecError
from mesh.core.effects import Effect, Log
from mesh.core.errors import Conflict, StorageError
from mesh.core.inputs import Input, Now
from mesh.node.ports import StorePort
from mesh.node.recording_codec import digest, pack, unpack

VERSION: Final = 1
DATABASE: Final = "mesh.db"
INPUTS: Final = "inputs.rec"
#: An estimate of several hours on a busy node.
RECORD_BYTES_MAX: Final = 1024 * 1024 * 1024
_LENGTH_BYTES: Final = 4


@define(eq=False)
class Recorder:
    """Writes every input of the node's state machine to a file, so that the run can be replayed."""

    _file: BinaryIO | None
    _log: Callable[[Log], None]
    bytes_max: int = RECORD_BYTES_MAX
    bytes_written: int = 0

    @classmethod
    def create(
        cls,
        folder: Path,
        store: StorePort,
        *,
        seed: int,
        extra: tuple[object, ...],
        log: Callable[[Log], None],
    ) -> Recorder:
        """
        Start recording a node's inputs for replay, beginning with a copy of its database.

        Args:
            folder: Where to record. It must be empty, or is created with mode 0700.
            store: The database to copy; nothing may be committed to it meanwhile.
            seed: The random seed of the node's state machine.
            extra: Its other parameters, as strings, numbers, bytes and tuples.
            log: Receives a warning if the recording ends early.

        Raises:
            Conflict: *folder* is not empty.
            StorageError: The recording cannot be written.
        """
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if any(folder.iterdir()):
                raise Conflict(
                    f"cannot record into {folder}: it is not empty", hint="record into a new folder"
                )
            store.backup_to(folder / DATABASE)
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
            file = os.fdopen(os.open(folder / INPUTS, flags, 0o600), "wb")
        except OSError as error:
            raise StorageError(
                f"cannot record the node's inputs in {folder}: {error.strerror}"
            ) from error
        recorder = cls(file, log)
        recorder._write(("record", VERSION, seed, extra))
        return recorder

    def loaded(self, now: Now) -> None:
        """Record, for replay, that the node's state machine was loaded from the database."""
        self._write(("loaded", now.mono_ms, now.wall_ms))

    def record_input(self, now: Now, item: Input | None) -> None:
        """Record one input to the node's state machine for replay; None means its start call."""
        if item is None:
            self._write(("start", now.mono_ms, now.wall_ms))
        else:
            self._write(("input", now.mono_ms, now.wall_ms, item))

    def flushed(self, now: Now, effects: list[Effect]) -> None:
        """Record the end of a batch of inputs, with a hash of its effects for a replay to check."""
        if self._file is not None:
            self._write(("flush", now.mono_ms, now.wall_ms, digest(effects)))

    def committed(self, *, is_durable: bool) -> None:
        """Record, for replay, whether the database commit for a batch of inputs succeeded."""
        self._write(("commit", is_durable))
        self._guard(lambda file: file.flush())

    def close(self, state_hash: bytes = b"") -> None:
        """End the recording with the hash of the node's final state, for a replay to check."""
        self._write(("end", state_hash))
        if self._file is not None:
            self._guard(lambda file: file.close())
            self._file = None

    def _write(self, frame: tuple[object, ...]) -> None:
        if self._file is None:
            return
        try:
            data = pack(frame)
        except CodecError as error:
            # A program can submit a malformed request, which the engine then rejects.
            self.stop(f"an input cannot be encoded: {error}")
            return
        if self.bytes_written + len(data) > self.bytes_max:
            full = pack(("full",))
            self._guard(lambda file: file.write(len(full).to_bytes(_LENGTH_BYTES, "big") + full))
            self.stop("the recording has reached its size limit")
            return
        self.bytes_written += _LENGTH_BYTES + len(data)
        self._guard(lambda file: file.write(len(data).to_bytes(_LENGTH_BYTES, "big") + data))

    def _guard(self, action: Callable[[BinaryIO], object]) -> None:
        if self._file is None:
            return
        try:
            action(self._file)
        except OSError as error:
            self.stop(f"cannot write to the disk: {error.strerror}")

    def stop(self, reason: str) -> None:
        self._log(Log("warning", "recorder.stopped", (("reason", reason),)))
        file, self._file = self._file, None
        if file is not None:
            try:
                file.close()
            except OSError:
                return


def frames(path: Path) -> Iterator[tuple[object, ...]]:
    """
    Yield the decoded records (frames) of a file in which a node's inputs were recorded.

    A final record that a crash truncated is omitted.

    Raises:
        StorageError: The file is unreadable or from another version.
    """
    try:
        with path.open("rb") as file:
            while len(head := file.read(_LENGTH_BYTES)) == _LENGTH_BYTES:
                size = int.from_bytes(head, "big")
                data = file.read(size)
                if len(data) < size:
                    return
                frame = unpack(data)
                assert isinstance(frame, tuple)
                yield frame
    except OSError as error:
        raise StorageError(f"{path}: cannot read the recording: {error.strerror}") from error
