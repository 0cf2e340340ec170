"""
The demo's stand-in for a coding agent. It uses no model: its answers and its code are prepared.

It runs with `--agent custom`, and plans, implements, reviews or judges as its prompt asks.
`DEMO_SIGNALS` names a folder by which it arranges the demo's conflict, and hangs only once.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

GOAL: Final = "Build a postfix calculator"
CRITERION: Final = "It has the operators +, -, * and /"
TOKENS: Final = "Split expressions into tokens"
OPERATORS: Final = "Add an operator table"
EVALUATE: Final = "Evaluate postfix expressions"
SUBTRACT: Final = "Support subtraction"
MULTIPLY: Final = "Support multiplication"
DIVIDE: Final = "Support division"
COMMAND: Final = "Add a command line"
DOCUMENT: Final = "Document the program"
#: The signal that the command line is half written.
HALFWAY: Final = "halfway"

#: Each subtask with its prerequisites, its module and its acceptance criterion.
PLAN: Final = {
    TOKENS: ((), "tokens.py", "Numbers become integers"),
    OPERATORS: ((), "operators.py", "It has addition"),
    DOCUMENT: ((), "README.md", "It has an example"),
    EVALUATE: ((TOKENS, OPERATORS), "evaluate.py", "Leftover numbers are an error"),
    SUBTRACT: ((OPERATORS,), "operators.py", "The table has -"),
    MULTIPLY: ((OPERATORS,), "operators.py", "The table has *"),
    COMMAND: ((EVALUATE, MULTIPLY), "calc.py", "It prints the value of its arguments"),
}
#: What the plan forgets, and the judge adds.
GAP: Final = {DIVIDE: ((), "operators.py", "The table has /")}
FINDING: Final = "evaluate.py accepts `1 2`, but leftover numbers must be an error."

_LEFTOVERS: Final = """\
    if len(stack) != 1:
        raise ValueError(f"not one expression: {text}")
"""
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
    SUBTRACT: ("operators", 'OPERATORS["-"](5, 3)', 2),
    MULTIPLY: ("operators", 'OPERATORS["*"](5, 3)', 15),
    DIVIDE: ("operators", 'OPERATORS["/"](6, 3)', 2),
    COMMAND: ("calc", 'main(["2", "3", "+", "4", "*"])', 20),
}
_RIVALS: Final = {SUBTRACT: ("-", "sub", MULTIPLY), MULTIPLY: ("*", "mul", SUBTRACT)}


def main() -> None:
    prompt = sys.stdin.read()
    title = os.environ["MESH_TASK_TITLE"]
    if prompt.startswith("You are planning"):
        print(f"One subtask for each module and operator.\n\n{_breakdown(PLAN)}")
    elif prompt.startswith("You are judging"):
        _judge()
    elif prompt.startswith("You are reviewing"):
        is_wrong = EVALUATE in title and "raise ValueError" not in Path("evaluate.py").read_text()
        print(f"REJECT: {FINDING}" if is_wrong else "APPROVE: It meets the criteria.")
    else:
        _implement(title, prompt, Path(os.environ["DEMO_SIGNALS"]))
        print(f"DONE: {(PLAN | GAP)[title][2]}.")


def _breakdown(plan: Mapping[str, tuple[tuple[str, ...], str, str]]) -> str:
    subtasks = [
        {"title": name, "after": after, "files": [file, "test_*"], "acceptance_criteria": text}
        for name, (after, file, text) in plan.items()
    ]
    return f"```json\n{json.dumps(subtasks)}\n```"


def _judge() -> None:
    """Try each operator in the checkout, and conclude from what the program does."""
    results = {}
    for sign in "+-*/":
        command = [sys.executable, "-B", "calc.py", "6", "3", sign]
        results[sign] = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603
    print(
        ", ".join(f"`6 3 {s}` gives {r.stdout.strip() or 'an error'}" for s, r in results.items())
    )
    is_met = not any(run.returncode for run in results.values())
    print("\nMET: All four operators work." if is_met else f"\n{_breakdown(GAP)}")


def _implement(title: str, prompt: str, signals: Path) -> None:
    if conflicts := os.environ["MESH_TASK_CONFLICTS"].split():
        for path in map(Path, conflicts):
            path.write_text(re.sub(r"(?m)^[<=>]{7}.*\n", "", path.read_text()))
        return
    if title in _RIVALS:
        _add_operator(title, signals)
    elif title == DIVIDE:
        with Path("operators.py").open("a") as file:
            file.write('OPERATORS["/"] = operator.truediv\n')
    elif title == COMMAND:
        _write_command(signals)
    elif title == EVALUATE and FINDING in prompt:
        Path(_FILES[title][0]).write_text(
            _EVALUATOR.replace("    return", f"{_LEFTOVERS}    return")
        )
    else:
        Path(_FILES[title][0]).write_text(_FILES[title][1])
    if title in _TESTS:
        module, call, expected = _TESTS[title]
        name = (
            title.rpartition(" ")[2].lower()
            if module == "operators" and title != OPERATORS
            else module
        )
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
