"""The exit codes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

MEANINGS: Final[Mapping[int, str]] = {
    0: "success, including an empty result",
    1: "error: a failure that no other code describes",
    2: "usage: the command or an argument is invalid, or a name is ambiguous",
    3: "not found: no item, peer or mesh has that name",
    4: "conflict: it already exists, is in use, or another caller was first",
    5: "precondition: the current state of the node, item or ticket does not allow it",
    6: "denied: permission is missing",
    7: "unavailable or timed out; try again",
}
