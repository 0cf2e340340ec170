"""What an exception from a handler or block means for its task."""

from __future__ import annotations

import logging
import re
import signal
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from itertools import product
from typing import Final

from mesh.api.sdk.errors import Fail, Halted, Snooze, TaskFailed, Unsupported
from mesh.api.sdk.values import FormlessResult
from mesh.core.errors import MeshError, Mistake, NotExclusive, Unavailable
lazy from mesh.api.sdk.raised.step_errors import is_rebuilt
lazy from mesh.runs.outcomes import Outcome, Report
lazy from mesh.runs.pacer import Source

_ERROR_STATUSES: Final = range(400, 600)
_OUTAGE_STATUSES: Final = frozenset({408, *range(500, 600)})
_TOO_MANY_REQUESTS: Final = 429
#: The attributes in which clients keep the HTTP status, on an error or on its `response`.
_STATUS_NAMES: Final = ("status_code", "status", "code")
#: An error in a stream of Anthropic has the status 200, and only its `type` tells the real one.
_STATUS_BY_TYPE: Final = {"rate_limit_error": 429, "api_error": 500, "overloaded_error": 529}
#: An error in a stream of OpenAI has no status, but one of these codes.
_STATUS_BY_CODE: Final = {"rate_limit_exceeded": 429, "server_error": 500}
#: LangChain and the OpenAI Agents SDK pass that code on only in their error's message.
_CODE_IN_MESSAGE: Final = re.compile(rf"(?:^|\bcode='?)({'|'.join(_STATUS_BY_CODE)})\b")
#: Clients share no base class for a failed connection or a timeout, but they name theirs alike.
_CONNECTION_CLASS: Final = re.compile(r"connect|timeout|TransportError|URLError", re.IGNORECASE)
#: The exit codes of a program that SIGTERM has ended, as Python and a shell give them.
_TERMINATED_CODES: Final = frozenset({-signal.SIGTERM, 128 + signal.SIGTERM})
#: These refusals blame the handler's code or a setting, and not the task. No retry cures them, and
#: a failure could have `on_failure` undo sound work.
_CODES_FOR_A_PERSON: Final = frozenset({Mistake.code, NotExclusive.code})
#: How many causes and group members of one error are examined.
_CAUSES_MAX: Final = 100


def members(error: BaseException | None) -> Iterator[BaseException]:
    """Yield *error*, or the exceptions in it if it is a group."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from members(member)
    elif error is not None:
        yield error


def contexts(error: BaseException | None) -> Iterator[BaseException]:
    """Yield *error*, the exception that was being handled when it was raised, and so on."""
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__context__


def _find[Error: BaseException](kind: type[Error], error: BaseException | None) -> Error | None:
    return next((member for member in members(error) if isinstance(member, kind)), None)


def is_contained(error: BaseException | None, task: str) -> bool:
    """Whether *error* concerns only the run of *task*, so that the loop goes on."""
    return all(
        member.task == task
        if isinstance(member, Halted)
        else isinstance(member, Exception) and not isinstance(member, Unsupported)
        for member in members(error)
    )


def is_worth_logging(record: logging.LogRecord) -> bool:
    """
    Drop asyncio's report that nobody has retrieved a `Halted`.

    A wait or question raises `Halted` in each parallel branch, and the handler retrieves at most
    the first of those errors.
    """
    errors = list(members(record.exc_info[1])) if record.exc_info else []
    return not (errors and all(isinstance(it, Halted) for it in errors))


def is_meant(error: BaseException) -> bool:
    """Whether the handler has chosen this failure, or passes on that of another task."""
    return any(isinstance(member, Fail | TaskFailed) for member in members(error))


def is_verdict(error: BaseException) -> bool:
    """Whether *error* is the handler's own decision, which counts even while the program stops."""
    return any(isinstance(member, Fail | Snooze) for member in members(error))


def is_from_terminated_program(error: BaseException) -> bool:
    """Whether *error* suggests that SIGTERM has ended a process that the handler has started."""
    causes = with_causes(error)
    if any(isinstance(cause, BrokenExecutor) for cause in causes):
        return True
    codes = (_attribute(cause, "returncode") for cause in causes)
    return any(isinstance(code, int) and code in _TERMINATED_CODES for code in codes)


def source_of(error: BaseException) -> Source | None:
    """Return where a run's *error* comes from, for the pacer; None if the pacer is to ignore it."""
    causes = with_causes(error)
    if any(map(is_rebuilt, causes)):
        return None
    if any(isinstance(member.__cause__, FormlessResult) for member in members(error)):
        return Source.RESULT
    if is_meant(error):
        return None
    if any(isinstance(cause, Unavailable) and cause.file for cause in causes):
        return Source.FILE_AWAY
    sources = {_own_source(cause) for cause in causes}
    if Source.RATE_LIMIT in sources:
        return Source.RATE_LIMIT
    return Source.OUTAGE if Source.OUTAGE in sources else Source.UNKNOWN


def with_causes(error: BaseException) -> list[BaseException]:
    """Return *error*, its causes and the members of its groups, at any depth."""
    found = [error]
    for current in found:
        if current.__cause__ is not None:
            found.append(current.__cause__)
        if isinstance(current, BaseExceptionGroup):
            found.extend(current.exceptions)
        if len(found) >= _CAUSES_MAX:
            break
    return found


def _own_source(error: BaseException) -> Source:
    status = _http_status(error)
    if status == _TOO_MANY_REQUESTS:
        return Source.RATE_LIMIT
    if status is not None:
        return Source.OUTAGE if status in _OUTAGE_STATUSES else Source.UNKNOWN
    is_connections = any(_CONNECTION_CLASS.search(kind.__name__) for kind in type(error).__mro__)
    return Source.OUTAGE if is_connections or _is_systems(error) else Source.UNKNOWN


def _is_systems(error: BaseException) -> bool:
    """
    Whether *error* is an OSError from the operating system.

    Libraries also derive their errors for bad inputs from OSError, but give those no `errno`.
    """
    is_built_in = type(error).__module__ == "builtins"
    return isinstance(error, OSError) and (is_built_in or error.errno is not None)


def _http_status(error: BaseException) -> int | None:
    """Read the status of any client's error, without importing the client."""
    response = _attribute(error, "response")
    for holder, name in product((error, response), _STATUS_NAMES):
        status = _attribute(holder, name)
        if isinstance(status, int) and status in _ERROR_STATUSES:
            return status
    match response:
        case {"ResponseMetadata": {"HTTPStatusCode": int(botocore_status)}}:
            return botocore_status
    return _status_in_stream(error)


def _status_in_stream(error: BaseException) -> int | None:
    match _attribute(error, "type"), _attribute(error, "code"), _attribute(error, "args"):
        case str(kind), _, _ if kind in _STATUS_BY_TYPE:
            return _STATUS_BY_TYPE[kind]
        case _, str(code), _ if code in _STATUS_BY_CODE:
            return _STATUS_BY_CODE[code]
        case _, _, [str(message), *_] if found := _CODE_IN_MESSAGE.search(message):
            return _STATUS_BY_CODE[found[1]]
    return None


def _attribute(holder: object, name: str) -> object:
    # A property may raise anything, also a deprecation warning that the program makes an error.
    with suppress(Exception):
        return getattr(holder, name)
    return None


def report_of(error: BaseException) -> Report:
    """Return the failure of a task with *error* as the reason; its deferral for a `Snooze`."""
    if snooze := _find(Snooze, error):
        note = _storable(str(snooze.note)) if snooze.note else None
        return Report(Outcome.DEFERRED, retry_after_s=max(1, round(snooze.seconds)), note=note)
    if (refusal := _find(MeshError, error)) and refusal.code in _CODES_FOR_A_PERSON:
        question = f"{refusal.message}. Correct that, then answer to go on. Hint: {refusal.hint}"
        return Report(Outcome.NEEDS_ANSWER, _storable(question))
    fail = _find(Fail, error)
    reason = fail.reason if fail else "; ".join(map(_described, members(error)))
    return Report(Outcome.TASK_FAILED, _storable(reason), is_final=bool(fail and not fail.retry))


def _described(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001 - its `__str__` is broken
        return type(error).__name__


def _storable(text: str) -> str:
    return text.encode(errors="replace").decode()
