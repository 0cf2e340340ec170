"""Durations as text: exact for a setting, and rounded for a measurement."""

from typing import Final

_UNITS: Final = (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1))
_WORDS: Final = (("days", 86_400), ("hours", 3_600), ("minutes", 60))


def span(seconds: int) -> str:
    """Format a duration in the syntax that options accept, such as `1h 30m`."""
    parts = []
    for unit, size in _UNITS:
        count, seconds = divmod(seconds, size)
        parts += [f"{count}{unit}"] if count else []
    return " ".join(parts) or "0s"


def rounded_span(seconds: float) -> str:
    """Format a duration in the largest unit that fits twice, such as `3 days` or `90 minutes`."""
    for unit, size in _WORDS:
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{max(0.0, seconds):.0f} s"
