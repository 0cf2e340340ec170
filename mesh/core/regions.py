"""Normalization of region names."""

from __future__ import annotations

from typing import Final

from mesh.core.errors import UsageError

#: In UTF-8 bytes; the same limit as other short strings in a hello.
REGION_BYTES_MAX: Final = 64


def region_name(text: str) -> str:
    """
    Normalize a region such as `US-East` to lower case. Empty means no region.

    Raises:
        UsageError: The name is too long or is not one printable line.
    """
    name = text.strip().casefold()
    if len(name.encode(errors="replace")) > REGION_BYTES_MAX or not name.isprintable():
        raise UsageError(
            f"{text!r:.80} is not a valid region name",
            hint=f"use one line of at most {REGION_BYTES_MAX} bytes, such as us-east",
        )
    return name
