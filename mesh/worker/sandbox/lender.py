"""
Lending the user's stored login to confined agents.

A refresh token works once, so a cell gets only a private copy of the access token, which follows
the original. Shortly before that expires, the agent's own program renews it outside every cell. It
uses its own storage and lock for that, and so takes turns with the user's sessions.
"""

from __future__ import annotations

import fcntl
import json
import math
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from attrs import define, field

from mesh.storage.replacing import replacing
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.file_secrets import learn_login
from mesh.worker.sandbox.errands import run_errand
from mesh.worker.sandbox.logins import Credentials, Document, Login, Renewal, parse_document

#: Claude Code and Codex renew a token only in its last five minutes.
RENEW_BEFORE_S: Final = 240.0
#: The pause after a renewal that has changed nothing.
RETRY_S: Final = 30.0
_RENEW_S_MAX: Final = 90.0
#: How long the answer to a renewal by the user's own session may take. A guess.
_ANSWER_S_MAX: Final = 5.0
_POLL_S: Final = 0.2
#: Asking the keychain starts a program.
_KEYCHAIN_S: Final = 3.0
_KEYCHAIN_S_MAX: Final = 10.0


@define(eq=False)
class Lender:
    """Lends the *credentials* of *login* to any number of cells."""

    login: Login
    credentials: Credentials
    clock: Clock = SYSTEM
    has_keychain: bool = sys.platform == "darwin"
    _lock: threading.Lock = field(init=False)
    _retry_at_s: float = field(default=-math.inf, init=False)
    #: What the keychain had, and when.
    _kept: tuple[Document | None, float] = field(default=(None, -math.inf), init=False)

    def __attrs_post_init__(self) -> None:
        self._lock = self.clock.lock()

    @contextmanager
    def lending(self, home: Path) -> Iterator[Document | None]:
        """Keep a valid copy in the new private *home* during the block; yield the first one."""
        target = home / self.credentials.name
        ended = self.clock.event()
        target.parent.mkdir(parents=True, exist_ok=True)
        # Opened now, since the agent could put a link in the folder's place.
        folder = os.open(target.parent, os.O_RDONLY)
        copied = None

        def update() -> None:
            nonlocal copied
            self._renew_if_due()
            if (lent := self._lent()) is not None and lent != copied:
                _replace(folder, target.name, json.dumps(lent).encode())
                copied = lent

        def follow() -> None:
            while not ended.wait(_POLL_S):
                with suppress(OSError):
                    update()

        try:
            update()
            first = copied
            thread = self.clock.start(follow)
            try:
                yield first
            finally:
                ended.set()
                thread.join()
        finally:
            os.close(folder)

    def has_replaced(self, lent: Document | None) -> bool:
        """Whether the user has a newer login than *lent*. Waits for a renewal that is under way."""
        deadline_s = self.clock.now()
        if self._expiry_s() is not None:
            deadline_s += _ANSWER_S_MAX
        while (is_same := self._lent() in (lent, None)) and self.clock.now() < deadline_s:
            self.clock.sleep(_POLL_S)
        return not is_same

    def lack(self) -> str | None:
        """Return why the stored login will not be renewed, with the remedy; None if it will."""
        renewal = self.credentials.renewal
        if renewal is None or not renewal.version_min or self._expiry_s() is None:
            return None
        program = renewal.argv[0]
        needed = renewal.version_min
        try:
            output = subprocess.check_output(  # noqa: S603 - the profile's fixed program
                (program, "--version"),
                stdin=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                timeout=_RENEW_S_MAX,
            )
        except OSError, subprocess.SubprocessError:
            output = b""
        found = re.search(r"\d+(\.\d+)+", os.fsdecode(output))
        if found and [*map(int, found[0].split("."))] >= [*map(int, needed.split("."))]:
            return None
        return (
            f"{program} {found[0] if found else 'of an unknown version'} could lose your login "
            f"while renewing it, so work pauses when that expires; update it to {needed} or later"
        )

    def _lent(self) -> Document | None:
        stored = self._stored()
        learn_login(stored)
        return None if stored is None else self.credentials.lent(stored)

    def _stored(self) -> Document | None:
        if self.has_keychain and self.credentials.keychain:
            if self.clock.now() >= self._kept[1] + _KEYCHAIN_S:
                self._kept = _from_keychain(self.login, self.credentials.keychain), self.clock.now()
            if (kept := self._kept[0]) is not None:
                return kept
        return parse_document(self.login.text(self.credentials.name))

    def _expiry_s(self) -> float | None:
        renewal = self.credentials.renewal
        return renewal.expiry_s(self._stored() or {}) if renewal else None

    def _is_due(self) -> bool:
        expiry_s = self._expiry_s()
        is_expiring = expiry_s is not None and expiry_s < self.clock.wall() + RENEW_BEFORE_S
        return is_expiring and self.clock.now() >= self._retry_at_s

    def _renew_if_due(self) -> None:
        if (renewal := self.credentials.renewal) is None or not self._is_due():
            return
        with self._lock, _turn(self.login.source(self.credentials.name).parent):
            if self._is_due():
                # If this fails, the agent reports its expired login in its own words.
                with suppress(OSError):
                    if self.lack() is None:
                        self._run(renewal)
                self._kept = None, -math.inf
                self._retry_at_s = self.clock.now() + RETRY_S

    def _run(self, renewal: Renewal) -> None:
        run_errand(
            renewal.argv,
            stdin=renewal.stdin,
            answer=renewal.answer,
            clock=self.clock,
            seconds_max=_RENEW_S_MAX,
        )


def stored_login(login: Login) -> Document:
    """Return what the agent has stored; empty if it is not logged in."""
    if (credentials := login.credentials) is None:
        return {}
    service = credentials.keychain if sys.platform == "darwin" else ""
    kept = _from_keychain(login, service) if service else None
    return kept or parse_document(login.text(credentials.name)) or {}


def _from_keychain(login: Login, service: str) -> Document | None:
    if moved := os.environ.get(login.folder[1]):
        service += f"-{sha256(os.fsencode(moved)).hexdigest()[:8]}"
    argv = ("security", "find-generic-password", "-s", service, "-w")
    with suppress(OSError, subprocess.SubprocessError):
        found = subprocess.run(argv, capture_output=True, timeout=_KEYCHAIN_S_MAX, check=True)  # noqa: S603
        return parse_document(found.stdout)
    return None


@contextmanager
def _turn(folder: Path) -> Iterator[None]:
    """Wait for the renewals of this user's other workers. Codex has no lock of its own."""
    handle = None
    try:
        with suppress(OSError):
            fcntl.flock(handle := os.open(folder, os.O_RDONLY), fcntl.LOCK_EX)
        yield
    finally:
        if handle is not None:
            os.close(handle)


def _replace(folder: int, name: str, data: bytes) -> None:
    """Replace a file in the open *folder* at once, without following a link."""
    with replacing(Path(name), mode=0o600, dir_fd=folder) as file:
        file.write(data)
