"""Braces in a file pattern list alternatives."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.features.policy.file_scopes import is_within, parse_patterns

names = st.text("abc", min_size=1, max_size=3)


@given(st.lists(st.lists(names, min_size=2, max_size=4), min_size=1, max_size=3), names)
def test_a_pattern_matches_what_its_alternatives_do(groups, name):
    patterns = [f"docs/{{{','.join(group)}}}.md" for group in groups]
    assert parse_patterns(", ".join(patterns)) == patterns
    assert is_within(f"docs/{name}.md", patterns) == any(name in group for group in groups)


def test_braces_without_a_comma_stand_for_themselves():
    assert is_within("{{project}}/a.py", parse_patterns("{{project}}/*.py"))


@pytest.mark.parametrize("text", ["{a,b", "{a,{b,c}}", "{..,a}/b", "{/etc,a}", "{a,b}" * 40])
def test_an_unsound_pattern_is_refused(text):
    with pytest.raises(UsageError):
        parse_patterns(text)
