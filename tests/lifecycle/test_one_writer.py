"""Only `mesh.worknode.lifecycle` writes a task's status, its facts and their registers."""

import ast
from pathlib import Path

import pytest

import mesh
from mesh.worknode.lifecycle import delivery, encoding, goals

pytestmark = pytest.mark.full


SOURCE = Path(mesh.__file__).parent
WRITERS = {"worknode/lifecycle/writer.py", "worknode/lifecycle/mirror.py"}
CONSTANTS = {
    delivery: "DELIVERED RESULT LANDED HOLD DELIVERED_ATTEMPTS ATTESTED REVIEWED OVERRIDE",
    goals: "DECISION COMPLETED_BY JUDGEMENT",
    encoding: "HISTORY",
}
FIELDS = {"*STATUS", "'status'"} | {
    spelling
    for module, names in CONSTANTS.items()
    for name in names.split()
    for spelling in (name, repr(getattr(module, name)))
}
#: The items that have a status and are no tasks, as the source names them.
OTHER_ITEMS = {"agent", "alert", "marker", "message", "plan_id", "plan.id", "trigger_id"}
OTHER_PLACES = {
    ("features/automation/revoked_schedules.py", "trigger.node"),
    ("features/automation/schedules.py", "trigger"),
    ("features/automation/triggers.py", "node"),
    ("features/memory/handlers.py", "old"),
}


def lifecycle_writes(text):
    for call in ast.walk(ast.parse(text)):
        kind = isinstance(call, ast.Call) and getattr(call.func, "id", "")
        if kind in {"SetRegister", "AddToSet", "RemoveFromSet", "Append"} and call.args:
            item, *field = map(ast.unparse, call.args[:3])
            if item not in OTHER_ITEMS and not FIELDS.isdisjoint(field):
                yield item


def test_the_writers_offer_no_alias_for_a_bare_write():
    """Whatever they offer to other modules goes through `HistoryWriter.fact`."""
    nodes = [node for name in WRITERS for node in ast.walk(ast.parse((SOURCE / name).read_text()))]
    functions = {node.name: node for node in nodes if isinstance(node, ast.FunctionDef)}

    def reached(name):
        names = [name]
        for each in names:
            calls = (node for node in ast.walk(functions[each]) if isinstance(node, ast.Call))
            called = {ast.unparse(call.func).rpartition(".")[2] for call in calls}
            names += called.intersection(functions).difference(names)
        return names

    public = [name for name in functions if not name.startswith("_")]
    assert [name for name in public if "fact" not in reached(name)] == ["history"]


def test_no_other_module_writes_the_lifecycle():
    texts = {path.relative_to(SOURCE).as_posix(): path.read_text() for path in SOURCE.rglob("*.py")}
    writing = {name: text for name, text in texts.items() if "mesh.core.writes" in text}
    found = {(name, item) for name, text in writing.items() for item in lifecycle_writes(text)}
    assert {name for name, _ in found - OTHER_PLACES} == WRITERS
