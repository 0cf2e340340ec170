"""
The programs that `Cluster.start` runs, each on a thread of its own.

A killed program is unwound at the end of the block. Its `finally` clauses then run late, but a
thread that stayed frozen would keep its locks and descriptors from the next test.
"""

from __future__ import annotations

import inspect
import logging
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any, Final

import anyio
import trio
from anyio.from_thread import BlockingPortal

from mesh.api.sdk.connection import Connection
from mesh.api.sdk.process.termination import EXIT_S_MAX, Termination
from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.state import SessionState
from mesh.core.errors import UsageError
from mesh.testing.virtual.turns import GROUP, Group

_log: Final = logging.getLogger("mesh")
#: How often a stopped program is asked whether it still serves.
_SERVING_POLL_S: Final = 1.0


class Program:
    """A function of a session. An async one runs under trio if it is started from a trio task."""

    def __init__(self, function: Callable[[Any], Any]) -> None:
        hint = "pass a function that takes a session, such as: lambda m: m.serve(…)"
        try:
            signature_of(function, follow_wrapped=False).bind(None)
        except (TypeError, ValueError) as error:
            raise UsageError(f"invalid program: {function!r:.80}: {error}", hint=hint) from None
        self.function = function
        self.is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        self.backend = "trio" if _is_in_trio() else "asyncio"


class Process:
    """
    One start of a program on a node. *fail* gets the program's error, unless it was killed.

    Attributes:
        termination: Stands for its SIGTERM. The program's own thread counts as its main thread.
        state: That of its session, once that is open.
    """

    def __init__(
        self,
        program: Program,
        node: str,
        connection: Connection,
        fail: Callable[[BaseException], None],
    ) -> None:
        self.group = Group()
        self.termination = Termination(lambda: threading.current_thread() is self.thread)
        self.state: SessionState | None = None
        self._open = ExitStack()
        self._program = program
        self.node = node
        self._connection = connection
        self._fail = fail
        self._portal: BlockingPortal | None = None
        self.thread = threading.Thread(target=self._run, name=f"program on {node}", daemon=True)
        token = GROUP.set(self.group)
        try:
            self.thread.start()
        finally:
            GROUP.reset(token)

    def cancel(self) -> None:
        """In real time, where no thread can be frozen, cancel the program if it is async."""
        self.group.is_killed = True
        if (portal := self._portal) is not None:
            with suppress(RuntimeError):  # It has ended.
                portal.start_task_soon(portal.stop, True)

    def close_session(self) -> None:
        """In real time, make the further calls of a synchronous program fail."""
        self._open.close()

    def await_exit(self) -> None:
        """After a request to end, wait for the graces, and then for as long as the SDK would."""
        while self.thread.is_alive() and self.termination.is_serving:
            self.thread.join(_SERVING_POLL_S)
        self.thread.join(EXIT_S_MAX)

    def _adopt(self, state: SessionState) -> None:
        state.link.termination = self.termination
        self.state = state

    def _run(self) -> None:
        try:
            if self._program.is_async:
                anyio.run(self._run_async, backend=self._program.backend)
            else:
                self._run_synchronously()
        except BaseException as error:  # noqa: BLE001 - the test's thread raises it
            is_stopped = self.termination.is_requested
            has_ended_well = isinstance(error, SystemExit) and (is_stopped or not error.code)
            if not (has_ended_well or self.group.is_killed or self.group.is_unwinding):
                error.add_note(f"In the program that was started on {self.node}.")
                # The test may be waiting for this program's work, and never get to raise the error.
                _log.error("the program on %s has failed: %r", self.node, error)
                self._fail(error)

    def _run_synchronously(self) -> None:
        with self._open:
            session = self._open.enter_context(self._connection)
            self._adopt(session.session.state)
            result = None if self.group.is_killed else self._program.function(session)
        if inspect.iscoroutine(result):
            result.close()
            raise UsageError(
                "the program has returned a coroutine, which nothing awaits",
                hint="pass the async function itself, or a functools.partial of it",
            )

    async def _run_async(self) -> None:
        failure: BaseException | None = None
        async with BlockingPortal() as self._portal:
            try:
                async with self._connection as session:
                    self._adopt(session.state)
                    if not self.group.is_killed:
                        await self._program.function(session)
            except (Exception, SystemExit) as error:  # noqa: BLE001 - raised outside of the group
                failure = error
        if failure is not None:
            raise failure


def _is_in_trio() -> bool:
    try:
        trio.lowlevel.current_task()
    except RuntimeError:
        return False
    return True
