"""
Fill in the values of docs/reference/limits.md from the constants that its rows name.

Run `python -m tools.limits_reference`. A test fails if a value is out of date.
"""

from __future__ import annotations

import pkgutil
import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent
PAGE: Final = ROOT / "docs/reference/limits.md"
_SOURCES: Final = [
    path for name in ("capability", "cli", "crdt", "mesh") for path in (ROOT / name).rglob("*.py")
]
CONSTANT: Final = r"`(?P<constant>[a-z_.]+\.[A-Z][A-Z0-9_]+)`"
ROW: Final = re.compile(
    rf"^(?P<limit>\|[^|]+)\|[^|]+(?P<rest>\|[^|]+\| {CONSTANT} \|)$", re.MULTILINE
)


def _formatted(name: str, value: float) -> str:
    """Format a value as the page writes it."""
    words = set(name.rpartition(".")[2].split("_"))
    if "KIB" in words:
        value, words = value * 1024, {"BYTES"}
    if "BYTES" in words and "DIGITS" not in words:
        for unit, size in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
            if value >= size and value % size == 0:
                return f"{value // size:g} {unit}"
        return f"{value:,} bytes"
    if "MS" in words:
        is_whole = value % 1000 == 0
        return f"{value // 1000:,} s" if is_whole else f"{value:,} ms"
    if "S" in words:
        return f"{value:,g} s"
    return f"{value:,}"


def _value_of(constant: str) -> float:
    """Return the value of `module.NAME`, where the module's name may lack its first parts."""
    module, _, name = constant.rpartition(".")
    found = [
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in _SOURCES
        if str(path).endswith(f"/{module.replace('.', '/')}.py")
        and re.search(rf"^{name}\b", path.read_text(), re.MULTILINE)
    ]
    if len(found) != 1:
        raise LookupError(f"{constant} must name one definition, but is in {found}")
    value: float = pkgutil.resolve_name(f"{found[0]}:{name}")
    return value


def _filled(row: re.Match[str]) -> str:
    constant = row["constant"]
    return f"{row['limit']}| {_formatted(constant, _value_of(constant))} {row['rest']}"


def render() -> str:
    """Return the page with today's value in each row."""
    return ROW.sub(_filled, PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(render())
