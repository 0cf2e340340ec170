"""JSON edits change only the affected text."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.coding_agents.json_edit import rewritten

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3)
    ),
    max_leaves=12,
)
FORMS: tuple[dict[str, Any], ...] = (
    {},
    {"indent": 2},
    {"indent": "\t", "ensure_ascii": False},
    {"separators": (" ,\n ", " :  ")},
)


@given(VALUES, VALUES, st.sampled_from(FORMS))
def test_edited_document_has_the_new_value(old: Any, new: Any, form: dict[str, Any]) -> None:
    text = f" {json.dumps(old, **form)}\n"
    assert rewritten(text, old) == text
    edited = json.loads(rewritten(text, new))
    assert json.dumps(edited, sort_keys=True) == json.dumps(new, sort_keys=True)


@pytest.mark.full
@given(st.dictionaries(st.text(max_size=3), VALUES, min_size=1), VALUES, st.sampled_from(FORMS[:3]))
def test_adding_then_removing_restores_the_document(
    old: dict[str, Any], more: Any, form: dict[str, Any]
) -> None:
    text = json.dumps(old, **form)
    added = rewritten(text, old | {"hooks": more})
    assert rewritten(added, old) == text


def test_edit_preserves_neighbouring_lines() -> None:
    text = (
        '{\n    "allow": ["a", "b"],\n    "hooks": {"Stop": [{ "run": "x" }]},\n    "n": 1.0\n}\n'
    )
    new = {"allow": ["a", "b"], "hooks": {"Stop": [{"run": "x"}, {"run": "y"}]}, "n": 1.0}
    assert rewritten(text, new) == text.replace(
        '{ "run": "x" }]',
        '{ "run": "x" },\n            {\n                "run": "y"\n            }]',
    )


@pytest.mark.parametrize(("old", "new"), [(1, True), (0, False), (1, 1.0)])
def test_values_equal_in_python_are_distinguished(old: Any, new: Any) -> None:
    assert rewritten(json.dumps({"a": old}), {"a": new}) == json.dumps({"a": new})
