"""What the command and the function `join` share: finding tickets, refusals, and undoing a join."""

from __future__ import annotations

import os
import random
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from mesh.core.errors import Denied
from mesh.core.status_texts import COPY_RUNS_THERE
from mesh.storage import fscrypt, options_file
from mesh.storage.errors import HomeInUse
from mesh.storage.home import OPTIONS_FILE, Home

#: The start of the note after a ticket. `mesh join` skips it in a file that captured both.
TICKET_NOTE: Final = "valid until"
#: How long other members are still dialled after one member has refused.
_REFUSED_S_MIN: Final = 4.0
#: The goodbye codes with which a member rejects a ticket.
_REFUSALS: Final = frozenset({1, 2, 3, 4})
_VERSION_REFUSED: Final = 5
#: The files that a node creates, in deletion order. The key comes after the database, so that a new
#: key is never paired with the old database.
_NODE_FILES: Final = (
    "up.json",
    "config.toml",
    OPTIONS_FILE,
    "tokens.json",
    "node.log",
    "birth",
    "index.db-shm",
    "index.db-wal",
    "index.db",
    "mesh.db-journal",
    "mesh.db-shm",
    "mesh.db-wal",
    "mesh.db",
    "identity.key",
    "node.lock",
)
#: The start of a ticket. The same letters could occur inside one, but not after a separator.
_TICKET_START: Final = re.compile(r'(?:^|[\s"])(?=wnjoin)', re.IGNORECASE)

#: What follows a ticket in JSON, or in a file that also captured standard error.
_TICKET_END: Final = re.compile(rf'"|\n\s*{TICKET_NOTE}')


def split_tickets(text: str) -> list[str]:
    """
    Return the tickets in *text*, the text or JSON output of `mesh invite`.

    They are shuffled, so that machines that share a file rarely try the same one at once.
    """
    found = {_TICKET_END.split(part)[0].strip() for part in _TICKET_START.split(text)[1:]}
    return random.sample(sorted(found), len(found)) or [text]


def raise_refusal(status: dict[str, Any], waited_s: float) -> None:
    tried = (*status["peers"], *(status.get("dials") or ()))
    if any(dial["state"] == "connected" for dial in tried):
        return
    # One member may be mistaken, for example by a wrong clock, so let the other dials finish.
    if waited_s < _REFUSED_S_MIN and any(dial["state"] == "dialing" for dial in tried):
        return
    for goodbye in status.get("goodbyes") or ():
        if goodbye["code"] == _VERSION_REFUSED:
            raise Denied(
                f"a member refused this node's version: {goodbye['text']}",
                hint="upgrade the older of the two, and join again",
            )
        if goodbye["code"] in _REFUSALS:
            # The hint says the same.
            reason = goodbye["text"].removesuffix(": ask for a new one")
            raise Denied(
                f"a member refused this node: {reason}",
                hint="ask a member for a new ticket: mesh invite",
            )


def existing_files(path: Path) -> frozenset[str]:
    return frozenset(name for name in _NODE_FILES if os.path.lexists(path / name))


def delete_node_files(home: Home, existing: frozenset[str] = frozenset()) -> None:
    """Delete the files that a node created in its home, except those in *existing*."""
    path = home.path
    if options_file.is_foreign(path):
        existing |= {OPTIONS_FILE}
    if created := [name for name in _NODE_FILES if name in existing_files(path) - existing]:
        try:
            lock = home.lock()
        except HomeInUse:
            # Another process has started using the home.
            return
        with lock:
            for name in created:
                (path / name).unlink(missing_ok=True)
    # Keep an encrypted folder: the next attempt would recreate it unencrypted.
    home_folder = [path] if fscrypt.state(path) == fscrypt.OFF else []
    for folder in (path / "run", path / "processes", path / "agents", *home_folder):
        # Ignore a folder that is missing or contains other files.
        with suppress(OSError):
            folder.rmdir()


def copy_remedy(status: Mapping[str, Any]) -> str | None:
    """Return the next step if a node that this node has dialled runs on a copy of its home."""
    if not any(dial["last_error"] == COPY_RUNS_THERE for dial in status.get("dials") or ()):
        return None
    return (
        "each machine needs a home of its own, so stop this node, and join in a new home with a "
        "new ticket"
    )
