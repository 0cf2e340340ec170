"""The limits page gives each user-visible limit the value that it has in the source."""

import pkgutil
import re
from pathlib import Path

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "docs/reference/limits.md"
SOURCES = [
    path for name in ("capability", "cli", "crdt", "mesh") for path in (ROOT / name).rglob("*.py")
]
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


def value_of(constant: str) -> float:
    """Return the value of `module.NAME`, where the module's name may lack its first parts."""
    module, _, name = constant.rpartition(".")
    found = [
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in SOURCES
        if str(path).endswith(f"/{module.replace('.', '/')}.py")
        and re.search(rf"^{name}\b", path.read_text(), re.MULTILINE)
    ]
    assert len(found) == 1, f"{constant} must name one definition, but is in {found}"
    return pkgutil.resolve_name(f"{found[0]}:{name}")


def test_documented_limits_match_the_source():
    page = PAGE.read_text()
    documented = {name: value for value, name in ROW.findall(page)}
    constants = re.findall(r"`([a-z_.]+\.[A-Z][A-Z0-9_]+)`", page)
    assert constants
    assert sorted(documented) == sorted(constants), "a row is: limit, value, effect, constant"
    assert documented == {name: formatted(name, value_of(name)) for name in documented}
