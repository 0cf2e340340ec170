"""
Engine calls with error classification, shared by the driver and by replay.

An engine that rejects an input has changed nothing, so the rejection becomes an effect: the
offending peer's link is closed, or the request gets an error. Any other exception is a bug that
leaves the engine's state unknown, so the batch fails and the engine is rebuilt.
"""

from __future__ import annotations

from collections.abc import Callable

from mesh.core.effects import Disconnect, Effect, Log, Reply
from mesh.core.errors import MeshError, RemoteError, StorageError
from mesh.core.inputs import Input, Now
from mesh.node.ports import EnginePort
from mesh.node.requests import number_of


class BatchFailed(Exception):
    """Raised when processing or committing a batch of inputs fails; its requests get `error`."""

    def __init__(self, error: MeshError) -> None:
        super().__init__(str(error))
        self.error = error


def start(engine: EnginePort, now: Now) -> list[Effect]:
    """Start the node's state machine and return its effects; any error becomes `BatchFailed`."""
    return _guard(lambda: engine.start(now))


def flush(engine: EnginePort, now: Now) -> list[Effect]:
    """End a batch of state machine inputs and return its effects; errors become `BatchFailed`."""
    return _guard(lambda: engine.flush(now))


def handle(engine: EnginePort, item: Input, now: Now) -> list[Effect]:
    """
    Pass one input to the node's state machine, and return the effects to run.

    If it rejects the input, the effects report that: an error reply, a log line, or disconnecting
    the peer at fault. A storage error or a bug raises `BatchFailed`.
    """
    try:
        return engine.handle(item, now)
    except StorageError as error:
        raise BatchFailed(error) from error
    except RemoteError as error:
        link = getattr(item, "link", None)
        line = _line("engine.peer_fault", error, item)
        return [line] if link is None else [line, Disconnect(link, error.code)]
    except MeshError as error:
        number = number_of(item)
        if number is None:
            return [_line("engine.refused", error, item)]
        return [Reply(number, error=error)]
    except Exception as error:
        raise BatchFailed(internal_error(error)) from error


def _guard(step: Callable[[], list[Effect]]) -> list[Effect]:
    try:
        return step()
    except MeshError as error:
        raise BatchFailed(error) from error
    except Exception as error:
        raise BatchFailed(internal_error(error)) from error


def _line(event: str, error: MeshError, item: Input) -> Log:
    link = getattr(item, "link", None)
    fields = (("input", type(item).__name__), ("number", link), ("error", str(error)))
    return Log("warning", event, fields)


def internal_error(error: Exception) -> MeshError:
    return MeshError(
        f"internal error: {type(error).__name__}: {error}",
        hint="nothing was written; please report it with node.log",
    )


def storage_error(error: BaseException) -> MeshError:
    """Wrap an exception from writing or loading the database in a user-facing error."""
    if isinstance(error, MeshError):
        return error
    failure = StorageError(
        f"cannot write to the disk: {type(error).__name__}: {error}",
        hint="free space or repair the disk; `mesh doctor` shows details",
    )
    failure.__cause__ = error
    return failure
