"""Every writing operation has its rule for races in the manual."""

import re
from collections import Counter
from pathlib import Path

from mesh.operations.specs import OPERATIONS
from tests.lifecycle import controls, world

PAGE = (Path(__file__).parents[2] / "docs/reference/races.md").read_text()


def declared(text):
    cells = re.findall(r"(?m)^\| (`.*?) \| \w.* \|$", text)
    return [name for cell in cells for name in re.findall(r"`(\w+)`", cell)]


def test_every_writing_operation_is_declared_once():
    writing = [name for name, spec in OPERATIONS.items() if spec.effect == "write"]
    assert Counter(declared(PAGE)) == Counter(writing), "update docs/reference/races.md"


def test_those_that_are_said_to_be_enumerated_are_steps():
    called = re.findall(r'machine\.call\(\s*"(\w+)"', Path(world.__file__).read_text())
    called += [operation for operation, _ in controls.STEPS.values()]
    enumerated = declared(PAGE.split("\n## ")[1])
    assert "pause" in enumerated
    assert set(enumerated) <= set(called)
