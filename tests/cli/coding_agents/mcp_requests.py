"""Requests for the MCP server on standard input."""

from __future__ import annotations

import json
from typing import Any


def lines(*messages: dict[str, Any]) -> str:
    return "".join(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
