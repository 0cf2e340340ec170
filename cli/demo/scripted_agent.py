"""
The demo's stand-in for a coding agent. It uses no model: it writes prepared code for each task.

It runs as a plain script in the task's worktree. `DEMO_SIGNALS` names a folder by which it
arranges the demo's conflict and tells the demo when to kill its machine.
"""

from __future__ import annotations

import os
import re
import time
from pathlib import Path
from typing import Final

TOKENS: Final = "Split expressions into tokens"
OPERATORS: Final = "Add an operator table"
EVALUATE: Final = "Evaluate postfix expressions"
SUBTRACT: Final = "Support subtraction"
MULTIPLY: Final = "Support multiplication"
COMMAND: Final = "Add a command line"
DOCUMENT: Final = "Document the program"
#: The signal that the command line is half written.
HALFWAY: Final = "halfway"

_EVALUATOR: Final = """\
from operators import OPERATORS
from tokens import tokenize


def evaluate(text):
    stack = []
    for token in tokenize(text):
        if token in OPERATORS:
            stack[-2:] = [OPERATORS[token](*stack[-2:])]
        else:
            stack.append(token)
    return stack.pop()
"""
_COMMAND_LINE: Final = """\
import sys

from evaluate import evaluate


def main(words):
    return evaluate(" ".join(words))
"""
_FILES: Final = {
    TOKENS: (
        "tokens.py",
        "def tokenize(text):\n    return [int(w) if w.isdigit() else w for w in text.split()]\n",
    ),
    OPERATORS: (
        "operators.py",
        'import operator\n\nOPERATORS = {}\nOPERATORS["+"] = operator.add\n',
    ),
    EVALUATE: ("evaluate.py", _EVALUATOR),
    COMMAND: (
        "calc.py",
        _COMMAND_LINE,
    ),
    DOCUMENT: ("README.md", "# calc\n\n    python calc.py 2 3 + 4 '*'\n"),
}
#: For each task: a module, a function or table in it, a call, and the expected value.
_TESTS: Final = {
    TOKENS: ("tokens", 'tokenize("1 2 +")', [1, 2, "+"]),
    OPERATORS: ("operators", 'OPERATORS["+"](1, 2)', 3),
    EVALUATE: ("evaluate", 'evaluate("1 2 + 4 +")', 7),
    SUBTRACT: ("evaluate", 'evaluate("5 3 -")', 2),
    MULTIPLY: ("evaluate", 'evaluate("5 3 *")', 15),
    COMMAND: ("calc", 'main(["2", "3", "+", "4", "*"])', 20),
}
_RIVALS: Final = {SUBTRACT: ("-", "sub", MULTIPLY), MULTIPLY: ("*", "mul", SUBTRACT)}


def main() -> None:
    title, signals = os.environ["MESH_TASK_TITLE"], Path(os.environ["DEMO_SIGNALS"])
    if conflicts := os.environ["MESH_TASK_CONFLICTS"].split():
        for path in map(Path, conflicts):
            path.write_text(re.sub(r"(?m)^[<=>]{7}.*\n", "", path.read_text()))
        return
    if title in _RIVALS:
        _add_operator(title, signals)
    elif title == COMMAND:
        _write_command(signals)
    else:
        Path(_FILES[title][0]).write_text(_FILES[title][1])
    if title in _TESTS:
        module, call, expected = _TESTS[title]
        name = title.split()[-1].lower() if title in _RIVALS else module
        Path(f"test_{name}.py").write_text(
            f"import unittest\n\nimport {module}\n\n\nclass Test(unittest.TestCase):\n"
            f"    def test_{name}(self):\n        self.assertEqual({module}.{call}, {expected!r})\n"
        )


def _add_operator(title: str, signals: Path) -> None:
    """Append a line to `operators.py` and wait for another agent to do so, forcing a conflict."""
    sign, function, rival = _RIVALS[title]
    with Path("operators.py").open("a") as file:
        file.write(f'OPERATORS["{sign}"] = operator.{function}\n')
    (signals / title).touch()
    while not (signals / rival).exists():
        time.sleep(0.1)


def _write_command(signals: Path) -> None:
    """Write half of the demo's `calc.py` and hang until killed; on the retry, write the rest."""
    path = Path(_FILES[COMMAND][0])
    if not (signals / HALFWAY).exists():
        path.write_text(_FILES[COMMAND][1])
        (signals / HALFWAY).touch()
        time.sleep(600)
    path.write_text(
        f'{path.read_text()}\n\nif __name__ == "__main__":\n    print(main(sys.argv[1:]))\n'
    )


if __name__ == "__main__":
    main()
