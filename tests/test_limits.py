"""The limits page gives each user-visible limit the value that it has in the source."""

import pkgutil
import re
from pathlib import Path

PAGE = Path(__file__).parent.parent / "docs/reference/limits.md"
ROW = re.compile(r"^\|[^|]+\| ([^|]+) \|[^|]+\| `([a-z_.]+\.[A-Z][A-Z0-9_]+)` \|$", re.MULTILINE)


def formatted(name: str, value: float) -> str:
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


def test_documented_limits_match_the_source():
    page = PAGE.read_text()
    documented = {name: value for value, name in ROW.findall(page)}
    constants = re.findall(r"`([a-z_.]+\.[A-Z][A-Z0-9_]+)`", page)
    assert constants
    assert sorted(documented) == sorted(constants), "a row is: limit, value, effect, constant"
    assert documented == {name: formatted(name, pkgutil.resolve_name(name)) for name in documented}
