"""A command refuses an empty limit by itself, so that an older node widens nothing either."""

import pytest

from cli.app import App
from cli.group import run
from mesh.core.errors import UsageError


@pytest.mark.parametrize(
    "words",
    [
        ["work", "--under", "", "--", "true"],
        ["work", "--trust", "", "--", "true"],
        ["work", "--trust", "me", "--trust", " ", "--", "true"],
        ["work", "--wrap", "", "--", "true"],
        ["land", "main", "--under", ""],
        ["ready", "--claim", "--under", ""],
        ["ready", "--claim", "--label", ""],
        ["invite", "--under", ""],
        ["approve", "--under", ""],
        ["grant", "ben", "", "--role", "member"],
        ["grant", "ben", "--role", "member", "--ttl", ""],
        ["token", "create", "--under", ""],
    ],
    ids=" ".join,
)
def test_it_is_refused_before_any_node_is_asked(words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(UsageError, match="is empty"):
        run(App(), ["--home", "home", *words])
