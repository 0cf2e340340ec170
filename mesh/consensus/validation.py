"""Validation of Raft messages and proposals. A rejection changes nothing."""

from __future__ import annotations

from typing import Final

from mesh.consensus.effects import Append, Install, RaftMessage
from mesh.consensus.log import Log
from mesh.core.errors import BackPressure, ProtocolViolation, UsageError

#: Size of a snapshot's state, which is kept in memory and sent to lagging followers.
STATE_BYTES_MAX: Final = 64 * 1024 * 1024

#: Size of one command. Several batches of commands fit one peer message.
COMMAND_BYTES_MAX: Final = 64 * 1024
#: Uncompacted entries, as `Log.bytes` counts them, beyond which proposals are refused. The log is
#: kept in memory.
LOG_BYTES_MAX: Final = 64 * 1024 * 1024
#: Uncommitted entries. An estimate: one second's work, within which a majority should respond.
UNCOMMITTED_MAX: Final = 512


def check(message: RaftMessage, log: Log, term: int) -> None:
    """
    Reject a Raft message that no correct peer would send to a node with this *log* and *term*.

    Raises:
        ProtocolViolation: The message contradicts itself or a committed entry.
    """
    if isinstance(message, Append):
        _check_entries(message)
        # A delayed message from an earlier leader may contain entries that never committed.
        if message.term >= term:
            _check_committed(message, log)
    elif isinstance(message, Install):
        if message.snapshot.voters != log.voters:
            raise ProtocolViolation(
                "the peer sent a Raft snapshot whose member list differs from this group's"
            )
        if message.offset + len(message.snapshot.state) > STATE_BYTES_MAX:
            raise ProtocolViolation(
                f"the peer sent a Raft snapshot of more than {STATE_BYTES_MAX} bytes"
            )


def _check_entries(message: Append) -> None:
    term = message.log_term
    for index, entry in enumerate(message.entries, start=message.index + 1):
        if entry.index != index or not max(term, 1) <= entry.term <= message.term:
            raise ProtocolViolation(
                f"the peer sent Raft entries out of order: entry {entry.index} of term "
                f"{entry.term} is at position {index}, after term {term}"
            )
        term = entry.term


def _check_committed(message: Append, log: Log) -> None:
    for entry in message.entries:
        if entry.index <= log.commit and not log.matches(entry.index, entry.term):
            raise ProtocolViolation(
                f"Raft entry {entry.index} is already committed, but the peer sent a different one"
            )


def check_command(command: bytes, log: Log) -> None:
    """
    Reject a command that cannot be appended to the Raft log now.

    Raises:
        UsageError: It is empty or larger than `COMMAND_BYTES_MAX`.
        BackPressure: Too many entries are uncommitted or waiting for a snapshot.
    """
    if not 0 < len(command) <= COMMAND_BYTES_MAX:
        raise UsageError(
            f"cannot propose a Raft command of {len(command)} bytes, expected 1–{COMMAND_BYTES_MAX}"
        )
    if log.last - log.commit >= UNCOMMITTED_MAX:
        raise BackPressure(
            f"the Raft log is full: {UNCOMMITTED_MAX} proposals wait for a majority; retry later"
        )
    if log.bytes >= LOG_BYTES_MAX:
        raise BackPressure(
            f"the Raft log is full: {log.bytes} bytes of entries wait for a snapshot; retry later"
        )
