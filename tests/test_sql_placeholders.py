"""
No SQL has a numbered placeholder, which is a question mark with a digit.

Python 3.12.0 to 3.12.3 takes it for a named one, and warns if its values are a sequence.
"""

import ast
import re
from pathlib import Path

from tests import architecture

NUMBERED = re.compile(r"\?\d")
#: In these, a question mark follows what it makes optional, or begins a terminal's mode.
NO_SQL = re.compile(r"[)\]\[]\?\d")


def numbered_placeholders(tree: ast.AST) -> list[int]:
    """Return the lines of such texts. A statement may be built from pieces, so each text counts."""
    lines = []
    for node in ast.walk(tree):
        is_text = isinstance(node, ast.Constant) and isinstance(node.value, str)
        if is_text and NUMBERED.search(NO_SQL.sub("", node.value)):
            lines.append(node.lineno)
    return lines


def test_the_source_has_none():
    found = {
        name: lines
        for name, module in architecture.modules_of(Path(__file__).parent.parent).items()
        if name.partition(".")[0] in architecture.PACKAGES
        and NUMBERED.search(module.source)
        and (lines := numbered_placeholders(module.tree))
    }
    assert found == {}


def test_one_is_found_also_in_a_piece_of_a_statement():
    source = "a = 'SELECT ?1'\nb = f'{a} AND seq > -?2'\nc = 'SELECT ?, 1'\nd = r'(:f)?127'"
    assert numbered_placeholders(ast.parse(source)) == [1, 2]
