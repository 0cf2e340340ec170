"""What a region is called: the same by everybody, however it is typed."""

from __future__ import annotations

from typing import Final

from mesh.core.errors import UsageError

#: As long as any short text of a hello, in UTF-8 bytes.
REGION_BYTES_MAX: Final = 64


def region_name(text: str) -> str:
    """
    `US-East` and `us-east` are one region; an empty text is none.

    Raises:
        UsageError: It is too long, or cannot be printed in one line.
    """
    name = text.strip().casefold()
    if len(name.encode(errors="replace")) > REGION_BYTES_MAX or not name.isprintable():
        raise UsageError(
            f"{text!r:.80} is not a valid region name",
            hint=f"use one line of at most {REGION_BYTES_MAX} bytes, such as us-east",
        )
    return name
