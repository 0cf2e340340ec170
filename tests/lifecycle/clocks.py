"""Seeded bugs: one use of `Fact.saw` asks the clock instead."""

import ast
import sys
from collections import Counter
from functools import cache
from pathlib import Path

import mesh
from mesh.worknode.lifecycle import endings
from mesh.worknode.lifecycle.facts import Fact


@cache
def _lines():
    """Return a name for each line that uses `saw`, by file and number: its module and function."""
    found, counts = {}, Counter()
    for path in sorted(Path(mesh.__file__).parent.rglob("*.py")):
        if ".saw" not in (text := path.read_text()) or str(path) == endings.__file__:
            continue
        nodes = list(ast.walk(ast.parse(text)))
        functions = [node for node in nodes if isinstance(node, ast.FunctionDef)]
        for line in sorted({node.lineno for node in nodes if getattr(node, "attr", "") == "saw"}):
            outer = next(it for it in functions if it.lineno <= line <= it.end_lineno)
            name = f"{path.stem}.{outer.name}"
            counts[name] += 1
            found[str(path), line] = name if counts[name] == 1 else f"{name} {counts[name]}"
    return found


def _row_name(ending):
    return f"{ending.by[0].__name__} ends {ending.kinds[0].__name__}"


def uses():
    """Return the names of all uses. Each row of `ENDINGS` that asks `saw` is one."""
    rows = [ending for ending in endings.ENDINGS if "saw" in ending.which.__code__.co_names]
    return [*map(_row_name, rows), *_lines().values()]


def use_in(frame):
    if frame.f_code.co_filename == endings.__file__:
        return _row_name(frame.f_back.f_locals["ending"])
    return _lines()[frame.f_code.co_filename, frame.f_lineno]


def by_the_clock(use, saw=Fact.saw):
    """Return a replacement for `Fact.saw`, by which *use* takes everything earlier for seen."""

    def replacement(fact, other):
        if use_in(sys._getframe(1)) == use:
            return other.place < fact.place
        return saw(fact, other)

    return replacement
