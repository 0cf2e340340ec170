"""
The diff of each mutant, read from the code that mutmut has generated.

`mutmut show` gives the same, but takes a second per mutant, which is minutes for hundreds.
"""

from __future__ import annotations

import ast
import json
from difflib import unified_diff
from pathlib import Path

__all__ = ["diffs_of", "metas"]

_ORIGINAL = "__mutmut_orig"


def metas(folder: Path) -> list[Path]:
    """Return mutmut's result files, one beside each mutated module."""
    return sorted(folder.rglob("*.meta"))


def diffs_of(folder: Path) -> dict[str, str]:
    """Map each mutant to its removed and added lines, without context."""
    found: dict[str, str] = {}
    for path in metas(folder):
        keys = json.loads(path.read_text())["exit_code_by_key"]
        source = path.with_suffix("").read_text() if keys else ""
        lines = source.splitlines()
        functions = {
            node.name: lines[node.lineno - 1 : node.end_lineno]
            for node in ast.walk(ast.parse(source))
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        }
        for key in keys:
            name = key.rpartition(".")[2]
            original = name.rpartition("__mutmut_")[0] + _ORIGINAL
            before, after = (_plain(functions[function], function) for function in (original, name))
            found[key] = "\n".join(
                line
                for line in unified_diff(before, after, lineterm="", n=0)
                if line[:1] in {"-", "+"} and line[:3] not in {"---", "+++"}
            )
    return found


def _plain(lines: list[str], name: str) -> list[str]:
    """Restore a generated function's name: `observe` for `xǁClockǁobserve__mutmut_1`."""
    plain = name.rpartition("__mutmut_")[0]
    plain = plain.rpartition("ǁ")[2] if "ǁ" in plain else plain.removeprefix("x_")
    return [lines[0].replace(name, plain), *lines[1:]]
