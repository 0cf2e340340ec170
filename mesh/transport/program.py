"""A child process whose standard input and output carry a connection, as with `ssh -W`."""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from subprocess import PIPE
from typing import Final

import trio

from crdt.classes import define, field
from mesh.transport.tcp import DialError, describe

_ERROR_BYTES_MAX: Final = 2048
_ERROR_CHARACTERS_MAX: Final = 240
#: How long a program that has closed its output may take to say why.
_EXIT_S_MAX: Final = 1.0


class NothingThere(DialError):
    """The program ended before it carried a byte."""


@define(eq=False)
class Program(trio.abc.Stream):
    """A running program as a stream. Closing it kills the program and its children."""

    _name: str
    _process: trio.Process
    ended: trio.Event = field(factory=trio.Event)
    _scope: trio.CancelScope = field(factory=trio.CancelScope)
    _errors: bytes = b""
    _has_answered: bool = False

    @classmethod
    async def start(cls, nursery: trio.Nursery, words: Sequence[str]) -> Program:
        """Run *words* until closed, or until *nursery* is cancelled. Raises DialError."""
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            # In a session of its own, it has no terminal to prompt on and does not get Ctrl-C.
            with trio.CancelScope(shield=True):
                process = await trio.lowlevel.open_process(
                    list(words), stdin=PIPE, stdout=PIPE, stderr=PIPE, start_new_session=True
                )
        except OSError as error:
            raise DialError(f"cannot run {words[0]}: {describe(error)}") from error
        program = cls(words[0], process)
        nursery.start_soon(program._watch)
        return program

    @property
    def status(self) -> int | None:
        """The exit code, or None while it runs."""
        return self._process.returncode

    @property
    def error_output(self) -> str:
        """The end of its error output."""
        return self._errors.decode(errors="replace")

    @property
    def error(self) -> str:
        """The last two lines of its error output, as one printable line."""
        lines = self.error_output.strip().splitlines()[-2:]
        text = "".join(c if c.isprintable() else "?" for c in " ".join(lines))
        return text[-_ERROR_CHARACTERS_MAX:] or f"{self._name} ended with status {self.status}"

    async def _watch(self) -> None:
        process = self._process
        assert process.stderr is not None
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._read_errors, process.stderr)
                    await process.wait()
                    # A child may keep the pipe open.
                    nursery.cancel_scope.deadline = trio.current_time() + _EXIT_S_MAX / 2
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            with trio.CancelScope(shield=True):
                await process.wait()
                await process.stderr.aclose()
            self.ended.set()

    async def _read_errors(self, stream: trio.abc.ReceiveStream) -> None:
        async for data in stream:
            self._errors = (self._errors + data)[-_ERROR_BYTES_MAX:]

    @property
    def _pipes(self) -> trio.abc.Stream:
        assert self._process.stdio is not None
        return self._process.stdio

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        try:
            await self._pipes.send_all(data)
        except trio.BrokenResourceError:
            await self._require_answer()
            raise

    async def wait_send_all_might_not_block(self) -> None:
        await self._pipes.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._pipes.receive_some(max_bytes)
        if not data:
            await self._require_answer()
        self._has_answered = True
        return data

    async def _require_answer(self) -> None:
        if not self._has_answered:
            with trio.move_on_after(_EXIT_S_MAX):
                await self.ended.wait()
            raise NothingThere(self.error)

    async def aclose(self) -> None:
        self._scope.cancel()
        await self._pipes.aclose()
