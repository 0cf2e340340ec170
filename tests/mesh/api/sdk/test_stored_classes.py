"""A stored class is found whether its module runs as a script or is imported."""

import importlib.util
import json
import sys

import pytest

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.raised.step_errors import described, rebuilt
from mesh.integrations.objects import restored, stored

SCRIPT = """
import dataclasses, enum
class {name}Reason(enum.Enum):
    BUSY = "busy"
class {name}Error(LookupError):
    reason = None
@dataclasses.dataclass
class {name}Label:
    text: str
"""
GUARD = 'if __name__ == "__main__":\n    is_script = True\n'


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Load the script as a module, with class names that no other test has."""
    name = f"Of{abs(hash(tmp_path))}"

    def load(module_name, source=SCRIPT + GUARD):
        file = tmp_path / module_name / "labels.py"
        file.parent.mkdir(exist_ok=True)
        file.write_text(source.format(name=name))
        spec = importlib.util.spec_from_file_location(module_name, file)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, module_name, module)
        spec.loader.exec_module(module)
        return [getattr(module, name + it) for it in ("Reason", "Error", "Label")]

    return load


def stored_by(classes):
    """Return an error and an object as JSON, and make their classes unknown."""
    reason, error, label = classes
    raised = error("try again")
    raised.reason = reason.BUSY
    text = json.dumps([described(raised, str), stored(label("spam"))])
    for kind in classes:
        delattr(sys.modules[kind.__module__], kind.__qualname__)
        kind.__qualname__ = "Gone"
    return json.loads(text)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("__main__", "labels"),
        ("labels", "__main__"),
        ("__main__", "shop.labels"),
        ("shop.labels", "__main__"),
        ("__mp_main__", "__main__"),
    ],
)
def test_a_scripts_classes_are_found_under_either_name(load, first, second):
    description, data = stored_by(load(first))
    reason, error, label = load(second)
    copy = rebuilt(description)
    assert (type(copy), copy.reason, restored(data)) == (error, reason.BUSY, label("spam"))


@pytest.mark.parametrize("case", ["a library", "two scripts", "another script"])
def test_a_namesake_is_not_taken(load, case):
    description, data = stored_by(load("shop.orders" if case == "another script" else "__main__"))
    if case == "a library":
        _kept = load("client", SCRIPT)
    elif case == "two scripts":
        _kept = [load("labels"), load("shop.labels")]
    else:
        _kept = load("__main__")
    assert type(rebuilt(description)) is LookupError
    with pytest.raises(Fail, match="has not loaded"):
        restored(data)
