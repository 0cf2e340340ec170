"""The `mesh export` command."""

from __future__ import annotations

import json

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine


def test_everything_is_printed_with_a_node_and_without_one(founded: Machine) -> None:
    founded.ok("create", "=1+1", "--set", "description=two\nlines")
    before = founded.run("export", "--format", "csv").stdout
    assert "'=1+1" in before and '"two\nlines"' in before
    founded.ok("up", *LOOPBACK_ONLY)
    assert founded.run("export", "--format", "csv").stdout == before
    lines = founded.run("export").stdout.splitlines()
    assert [json.loads(line)["title"] for line in lines] == ["acme", "=1+1"]
    assert founded.ok("export", "--format", "md")["text"] == "- acme\n  - [ ] =1+1\n"


@pytest.mark.full
def test_a_file_gets_utf_8_and_no_formula_in_any_locale(founded: Machine) -> None:
    founded.is_forked = False
    founded.ok("batch", json.dumps([{"title": "Łódź", "description": "  =1+1"}]))
    table = founded.run("export", "--format", "csv", PYTHONIOENCODING="latin-1").stdout
    assert "Łódź" in table and ",'  =1+1" in table
