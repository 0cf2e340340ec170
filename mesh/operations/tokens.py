"""
The HTTP tokens of a home. `tokens.json` stores only their hashes, so the file grants no access.

A token is 32 random bytes, so a slow password hash would add nothing.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from attrs import asdict, evolve

from crdt.classes import define, field, frozen
from mesh.core.errors import BackPressure, Conflict, NotFound, StorageError
from mesh.operations.spec import Operation
from mesh.operations.specs import OPERATIONS
from mesh.storage.replacing import replace_file

FILE: Final = "tokens.json"
#: Tokens per home; more than one machine plausibly needs.
TOKENS_MAX: Final = 256
_PREFIX: Final = "mesh_"
#: Name prefixes of the web UI's single-use sign-in codes, and of its browsers' tokens.
CODE_PREFIX: Final = "code-"
PAGE_PREFIX: Final = "page-"
_BROWSER_NAME: Final = re.compile(f"({CODE_PREFIX}|{PAGE_PREFIX})[0-9a-f]{{6}}")


def browser_name(prefix: str) -> str:
    return prefix + secrets.token_hex(3)


def is_browser_name(name: str) -> bool:
    return _BROWSER_NAME.fullmatch(name) is not None


@frozen
class Token:
    """An HTTP API token's permissions, lifetime and session."""

    name: str
    digest: str
    session: str
    may: tuple[str, ...]
    created_ms: int
    #: A revocation negates it, so that a clock that is set back cannot revive the token.
    expires_ms: int
    #: The id of the item to whose subtree it is confined; empty if it is not confined.
    under: str = ""

    @property
    def is_browser(self) -> bool:
        """Whether the token was issued to a browser by `mesh ui`, and so acts as the local user."""
        return is_browser_name(self.name)

    @property
    def is_code(self) -> bool:
        """Whether it is a browser's single-use code for signing in."""
        return self.is_browser and self.name.startswith(CODE_PREFIX)

    @property
    def is_revoked(self) -> bool:
        return self.expires_ms < 0

    def allows(self, operation: Operation, args: object) -> bool:
        """Return whether the token's permissions cover *operation* with these arguments."""
        if "all" in self.may or operation.name in self.may:
            return True
        # `ready --claim` is a read that claims what it finds.
        is_claim = isinstance(args, Mapping) and bool(args.get("claim"))
        if operation.may == "read" and not is_claim:
            return "read" in self.may or "work" in self.may
        is_for_person = self.is_browser and operation.name == "budget_set"
        return (is_for_person or operation.may != "all") and "work" in self.may


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


@define(eq=False)
class Tokens:
    """The HTTP API tokens stored in a node's home. The file is reloaded on change."""

    _path: Path
    _by_digest: dict[str, Token] = field(factory=dict)
    _version: tuple[int, ...] = ()

    @classmethod
    def of(cls, home: Path) -> Tokens:
        """Return the API tokens stored in *home*."""
        return cls(home / FILE)

    def find(self, secret: str, now_ms: int) -> Token | None:
        """Return the token with this secret, or None if it is unknown or has expired."""
        token = self._all().get(_hash(secret))
        return token if token is not None and token.expires_ms > now_ms else None

    def valid(self, now_ms: int) -> list[Token]:
        """Return the valid tokens, oldest first."""
        return [token for token in self._all().values() if token.expires_ms > now_ms]

    def ended(self, now_ms: int) -> list[Token]:
        """Return the ended API tokens whose task claims and triggers still need clean-up."""
        return [token for token in self._all().values() if token.expires_ms <= now_ms]

    def is_valid(self, token: Token, now_ms: int) -> bool:
        """Whether *token*, looked up earlier, has since neither expired nor been revoked."""
        current = self._all().get(token.digest)
        return current is not None and current.expires_ms > now_ms

    def forget(self, token: Token) -> None:
        """Delete a revoked or expired token, after its task claims and triggers were cleaned up."""
        self._write([other for other in self._all().values() if other.digest != token.digest])

    def create(
        self,
        name: str,
        *,
        session: str,
        may: tuple[str, ...],
        now_ms: int,
        expires_ms: int,
        under: str = "",
    ) -> tuple[str, Token]:
        """Create a token; return its secret, which is not stored. Raises Conflict, BackPressure."""
        valid = self.valid(now_ms)
        if any(token.name == name for token in valid):
            raise Conflict(
                f"a token named {name!r} already exists", hint="choose another name, or revoke it"
            )
        if len(valid) >= TOKENS_MAX:
            raise BackPressure(
                f"this node already has the maximum of {TOKENS_MAX} API tokens",
                hint="revoke one first: mesh token revoke NAME",
            )
        secret = _PREFIX + secrets.token_urlsafe(32)
        token = Token(name, _hash(secret), session, may, now_ms, expires_ms, under)
        self._write([*self.ended(now_ms)[-TOKENS_MAX:], *valid, token])
        return secret, token

    def revoke(self, name: str, now_ms: int) -> Token:
        """Revoke the token *name*, and return its record from before that. Raises NotFound."""
        for token in self.valid(now_ms):
            if token.name == name:
                ended = {token.digest: evolve(token, expires_ms=-token.expires_ms)}
                self._write(list((self._all() | ended).values()))
                return token
        raise NotFound(f"no token is named {name!r:.80}", hint="list the tokens: mesh token list")

    def _all(self) -> dict[str, Token]:
        try:
            stat = self._path.stat()
            # Two writes can share a modification time.
            version = (stat.st_mtime_ns, stat.st_ino, stat.st_size)
            if version != self._version:
                tokens = [_token(record) for record in json.loads(self._path.read_text("utf-8"))]
                self._by_digest = {token.digest: token for token in tokens}
                self._version = version
        except FileNotFoundError:
            self._by_digest = {}
            self._version = ()
        except (OSError, ValueError, TypeError) as error:
            raise StorageError(
                f"{self._path} cannot be read: {error}",
                hint="delete that file, then create new tokens: mesh token create",
            ) from error
        return self._by_digest

    def _write(self, tokens: list[Token]) -> None:
        text = json.dumps([asdict(token) for token in tokens])
        try:
            replace_file(self._path, text, mode=0o600, is_durable=True)
        except OSError as error:
            raise StorageError(f"{self._path} cannot be written: {error}") from error
        self._version = ()


def _token(record: dict[str, Any]) -> Token:
    return Token(**{**record, "may": tuple(record["may"])})


def unknown(names: tuple[str, ...], levels: tuple[str, ...]) -> list[str]:
    """Return those token permissions in *names* that are neither access *levels* nor operations."""
    return [name for name in names if name not in levels and name not in OPERATIONS]
