"""What people are shown of tokens."""

from __future__ import annotations

from typing import Any

from cli.output.render import one_line, table
from mesh.core.sessions import label


def token_create(token: dict[str, Any]) -> str:
    """The token, for a pipe as well as for eyes."""
    return str(token["token"])


def token_list(found: list[dict[str, Any]]) -> str:
    """A table."""
    rows = [
        (one["name"], label(one["session"]), ", ".join(one["may"]), one["expires_at"])
        for one in found
    ]
    return table(rows, ("TOKEN", "SESSION", "MAY", "UNTIL")) or "no tokens"


def token_revoke(token: dict[str, Any]) -> str:
    """What was taken back."""
    return f"✓ {one_line(token['name'])} lets nobody in any more"
