"""The error for a command that a coding agent's sandbox keeps from reaching the node."""

from __future__ import annotations

import os
from typing import Final

from mesh.core.errors import Denied

#: A variable that each agent sets for its commands, its name, and its name for `mesh setup`.
_AGENTS: Final = (
    ("CODEX_SESSION_ID", "Codex", "codex"),
    ("CODEX_THREAD_ID", "Codex", "codex"),
    ("CLAUDECODE", "Claude Code", "claude"),
    ("CLAUDE_CODE_SESSION_ID", "Claude Code", "claude"),
)


def sandbox_error() -> Denied:
    """
    Return the error for a sandbox that blocks connections to the node's socket.

    It names the coding agent whose sandbox this is, if environment variables reveal it.
    """
    name, agent = next(
        ((f"the sandbox of {name}", agent) for key, name, agent in _AGENTS if key in os.environ),
        ("a sandbox", "AGENT"),
    )
    return Denied(
        f"{name} does not let this command connect to the node; nothing was done",
        hint="use the mesh's MCP tools, or run `mesh` alone, without pipes or variables. "
        f"`mesh setup {agent} --mcp`, run outside the sandbox, enables the tools and the "
        "subcommands that start no programs",
    )
