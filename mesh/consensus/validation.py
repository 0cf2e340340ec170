"""What a voter takes from others and from its caller; when it refuses, nothing has changed."""

from __future__ import annotations

from typing import Final

from mesh.consensus.effects import Append, Install, RaftMessage
from mesh.consensus.log import Log
from mesh.core.errors import BackPressure, ProtocolViolation, UsageError

#: The state of a snapshot: it stands in memory, and goes to who is far behind.
STATE_BYTES_MAX: Final = 64 * 1024 * 1024

#: A command of one entry: some batches of commands fit into a message of peers.
COMMAND_BYTES_MAX: Final = 64 * 1024
#: Entries that no snapshot stands for yet, as `Log.bytes` counts them; then none is proposed.
#: Bounded because the log is kept in memory.
LOG_BYTES_MAX: Final = 64 * 1024 * 1024
#: Entries that are not decided yet. A guess: a second's work, in which a majority should answer.
UNDECIDED_MAX: Final = 512


def check(message: RaftMessage, log: Log, term: int) -> None:
    """
    Refuse what no voter says to one whose log is *log* in this *term*.

    Raises:
        ProtocolViolation: The message contradicts itself, or what is decided.
    """
    if isinstance(message, Append):
        _check_entries(message)
        # What an earlier leader had in mind, and was late, may never have been decided.
        if message.term >= term:
            _check_decided(message, log)
    elif isinstance(message, Install):
        if message.snapshot.voters != log.voters:
            raise ProtocolViolation("a snapshot of other voters")
        if message.offset + len(message.snapshot.state) > STATE_BYTES_MAX:
            raise ProtocolViolation(f"a snapshot of more than {STATE_BYTES_MAX} bytes")


def _check_entries(message: Append) -> None:
    term = message.log_term
    for index, entry in enumerate(message.entries, start=message.index + 1):
        if entry.index != index or not max(term, 1) <= entry.term <= message.term:
            raise ProtocolViolation(
                f"entry {entry.index} of term {entry.term} stands at {index} after term {term}"
            )
        term = entry.term


def _check_decided(message: Append, log: Log) -> None:
    for entry in message.entries:
        if entry.index <= log.commit and not log.holds(entry.index, entry.term):
            raise ProtocolViolation(f"entry {entry.index} is decided, and another one was sent")


def check_command(command: bytes, log: Log) -> None:
    """
    Refuse what cannot be proposed, or not now.

    Raises:
        UsageError: It is empty, or larger than `COMMAND_BYTES_MAX`.
        BackPressure: Too much is not decided yet, or waits for a snapshot.
    """
    if not 0 < len(command) <= COMMAND_BYTES_MAX:
        raise UsageError(f"a command of {len(command)} bytes, expected 1–{COMMAND_BYTES_MAX}")
    if log.last - log.commit >= UNDECIDED_MAX:
        raise BackPressure(f"{UNDECIDED_MAX} proposals wait for a majority")
    if log.bytes >= LOG_BYTES_MAX:
        raise BackPressure(f"{log.bytes} bytes of decisions wait for a snapshot")
