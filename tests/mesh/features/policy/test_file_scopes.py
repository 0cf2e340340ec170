"""File scope patterns."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.features.policy.file_scopes import (
    PATTERNS_MAX,
    in_repository,
    is_within,
    parse_patterns,
)


@pytest.mark.parametrize(
    ("pattern", "inside", "outside"),
    [
        ("src/**", ["src/a.py", "src/ui/b/c.js"], ["a.py", "tests/src/a.py", "srcs/a"]),
        ("src", ["src/a.py", "lib/src/b"], ["a.py", "srcs/a"]),
        ("src/", ["src/a.py"], ["lib/src/b", "a.py"]),
        ("src/*.py", ["src/a.py"], ["src/ui/a.py", "src/a.js"]),
        ("*.md", ["README.md", "docs/a/b.md"], ["a.mdx"]),
        ("**/test_*.py", ["test_a.py", "x/y/test_b.py"], ["x/atest_b.py"]),
        ("./docs/**/img/?.png", ["docs/img/a.png", "docs/x/y/img/b.png"], ["docs/img/ab.png"]),
        ("app/[id]/**", ["app/[id]/page.tsx", "app/d/page.tsx"], ["app/id/a", "app/[slug]/a"]),
        ("app/[[...path]]/*.tsx", ["app/[[...path]]/page.tsx"], ["app/[...path]/page.tsx"]),
        ("[id].*", ["pages/[id].tsx"], ["pages/id.tsx"]),
        ("app/\\[id\\]/a", ["app/[id]/a"], ["app/i/a"]),
    ],
)
def test_patterns_match_as_in_git(pattern: str, inside: list[str], outside: list[str]) -> None:
    assert [path for path in inside if not is_within(path, [pattern])] == []
    assert [path for path in outside if is_within(path, [pattern])] == []


@given(st.lists(st.text("ab[]!-^.()*?", min_size=1).map("a{}".format), min_size=1).map("/".join))
def test_a_pattern_matches_the_path_that_it_spells(path: str) -> None:
    assert is_within(path, [path])


@given(st.text("a*/", max_size=64), st.text("a/", max_size=200))
def test_no_pattern_takes_long(pattern: str, path: str) -> None:
    is_within(path, [pattern])


@pytest.mark.parametrize("text", ["", " , ", "/etc/passwd", "a/../../b", "x" * 300])
def test_invalid_scope_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_patterns(text)


def test_too_many_patterns_are_reported_as_such() -> None:
    with pytest.raises(UsageError, match="too many file patterns"):
        parse_patterns(",".join(["src"] * (PATTERNS_MAX + 1)))


def test_symlinks_are_resolved(tmp_path: Path) -> None:
    top = tmp_path / "project"
    (top / ".git").mkdir(parents=True)
    (top / "src").mkdir()
    (top / "src" / "link").symlink_to(top / "secret")
    (top / "src" / "out").symlink_to(tmp_path / "elsewhere")
    assert in_repository(str(top / "src"), "new/a.py") == "src/new/a.py"
    assert in_repository("/", str(top / "src" / ".." / "b.py")) == "b.py"
    assert in_repository(str(top), "src/link") == "secret"
    assert in_repository(str(top), "src/out") is None
    assert in_repository(str(tmp_path), "x") is None
