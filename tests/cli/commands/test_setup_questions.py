"""The replies to the questions of `mesh setup`."""

from io import StringIO

import pytest

from cli.commands.clone_setup.questions import confirm


@pytest.mark.parametrize("default", [False, True])
def test_only_an_empty_line_takes_the_default(monkeypatch, default):
    monkeypatch.setattr("sys.stdin", StringIO("\n Yes\nn\nmaybe\n"))
    replies = [confirm("go on?", default=default) for _ in range(5)]
    assert replies == [default, True, False, False, False]
