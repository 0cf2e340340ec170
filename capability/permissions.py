"""
Permission bits, as plain integers so that checking attenuation takes one AND.

No bit implies another, and there is no all-powerful administrator bit, so `child & ~parent == 0` is
the complete check.

Source: docs/development/formats/log.md §Permissions.
"""

from __future__ import annotations

from typing import Final

READ: Final = 1
COMMENT: Final = 2
WRITE: Final = 4
CREATE: Final = 8
CLAIM: Final = 16
EXECUTE: Final = 32
APPROVE: Final = 64
DELEGATE: Final = 128
REVOKE: Final = 256
PLAN: Final = 512
ADMIN: Final = 1024
ARCHIVE: Final = 2048
OWN: Final = 4096

#: Every bit that this version defines. A grant may carry others, which are ignored.
ALL: Final = 8191
#: The default permissions of a ticket.
MEMBER: Final = READ | COMMENT | WRITE | CREATE | CLAIM | DELEGATE | ARCHIVE | OWN

_NAMES: Final = (
    "READ",
    "COMMENT",
    "WRITE",
    "CREATE",
    "CLAIM",
    "EXECUTE",
    "APPROVE",
    "DELEGATE",
    "REVOKE",
    "PLAN",
    "ADMIN",
    "ARCHIVE",
    "OWN",
)


def names(perms: int) -> tuple[str, ...]:
    """Return the names of the known permissions in the bit mask *perms*, lowest bit first."""
    return tuple(name for bit, name in enumerate(_NAMES) if perms >> bit & 1)


def parse(text: str) -> int:
    """
    Parse permission names, such as "read, write" or "READ WRITE", into bits.

    Raises:
        ValueError: A name is unknown. The message lists the valid names.
    """
    perms = 0
    for word in text.replace(",", " ").split():
        if word.upper() not in _NAMES:
            known = ", ".join(name.lower() for name in _NAMES)
            raise ValueError(f"unknown permission {word!r}; choose from: {known}")
        perms |= 1 << _NAMES.index(word.upper())
    return perms


def attenuates(child: int, parent: int) -> bool:
    """Whether the permission mask *child* is a subset of *parent*, including unknown bits."""
    return child & ~parent == 0
