"""Properties of every command: output format, exit codes, help and fast startup."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from cli.app import App
from cli.commands.help import MEANINGS
from cli.group import SUMMARIES, mesh
from mesh.core import errors
from mesh.core.errors import MeshError
from mesh.operations.specs.tree import WORKNODES_MAX
from mesh.operations.version import VERSION
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine

NAMES = list(SUMMARIES)


def command(name: str) -> click.Command:
    found = mesh.get_command(click.Context(mesh, obj=App()), name)
    assert found is not None
    return found


@pytest.mark.parametrize("name", NAMES)
def test_every_command_is_listed_with_its_own_summary(name: str) -> None:
    loaded = command(name)
    leaves = loaded.commands.values() if isinstance(loaded, click.Group) else [loaded]
    for leaf in leaves:
        assert leaf.help
        options = {word for parameter in leaf.params for word in parameter.opts}
        assert {"--json", "--home", "--session"} <= options


def test_global_options_are_accepted_before_and_after_any_command(founded: Machine) -> None:
    for argv in (["--json", "import", "beads"], ["import", "--json", "beads"]):
        run = founded.run(*argv, "-", stdin="")
        assert json.loads(run.stdout)["data"]["created"] == 0, run


def test_untrusted_text_cannot_control_the_terminal(shared: Machine) -> None:
    created = shared.ok(
        "create", "red \x1b[31m and \x9b2J and a bell \x07", "--set", "remark=a\n\x1b]0;b"
    )
    assert created["title"] == "red \x1b[31m and \x9b2J and a bell \x07"
    for argv in (["show", created["id"]], ["list"], ["tree"], ["history", created["id"]]):
        text = shared.run(*argv).stdout
        assert not {c for c in text if ord(c) < 32 or 127 <= ord(c) < 160} - {"\n"}, text
    assert "red \ufffd[31m" in shared.run("show", created["id"]).stdout


def test_the_exit_codes_are_those_of_the_errors() -> None:
    kinds = [e for e in vars(errors).values() if isinstance(e, type) and issubclass(e, MeshError)]
    assert {kind.exit_code for kind in kinds} | {0} == set(MEANINGS)


def test_help_names_the_exit_codes(founded: Machine) -> None:
    data = founded.ok("help", "exit-codes")
    assert list(data) == [str(code) for code in range(8)]
    assert "Usage: mesh create" in founded.ok("help", "create")["help"]
    founded.fails(3, "help", "nonsense")


def test_the_version_is_that_of_the_distribution() -> None:
    import tomllib

    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["version"] == VERSION


@pytest.mark.parametrize(
    ("code", "argv"),
    [
        (2, ["create"]),
        (2, ["create", "x", "--no-such-option"]),
        (2, ["nonsense"]),
        (2, ["create", "x", "-p", "dunno"]),
        (2, ["create", "x", "-p", "7"]),
        (2, ["create", "x", "--kind", "nonsense"]),
        (2, ["create", "x", "--set", "nonsense"]),
        (2, ["list", "--kind", "nonsense"]),
        (2, ["list", "--status", "nonsense"]),
        (2, ["list", "--kind", "folder", "--status", "ready"]),
        (2, ["watch", "--type", "nonsense"]),
        (2, ["update", "/", "--set", "priority=dunno"]),
        (2, ["update", "/"]),
        (2, ["up", "--listen", "nonsense"]),
        (2, ["invite", "--role", "king"]),
        (2, ["invite", "--ttl", "soon"]),
        (2, ["invite", "--uses", "0"]),
        (2, ["create", "x", "--key", ""]),
        (2, ["create", "x", "--file", sys.executable]),
        (2, ["join", "--ticket-file", sys.executable]),
        (2, ["sync", "--wait", "--timeout", "nan"]),
        (2, ["sync", "--wait", "--timeout", "inf"]),
        (2, ["join", "--timeout", "nan"]),
        (3, ["show", "nonsense"]),
        (3, ["create", "x", "--under", "/no/where"]),
        (5, ["move", "/", "--under", "/"]),
        (5, ["archive", "/"]),
    ],
)
def test_usage_error_has_its_exit_code_and_a_one_line_hint(
    shared: Machine, code: int, argv: list[str]
) -> None:
    shared.fails(code, *argv)


def test_command_that_needs_a_running_node_reports_it(founded: Machine) -> None:
    for argv in (["invite"], ["sync"], ["watch"]):
        assert "mesh up" in founded.fails(5, *argv)["hint"]


def test_the_hint_for_a_priority_lists_the_values(shared: Machine) -> None:
    assert "0 critical, 1 high" in shared.fails(2, "create", "x", "-p", "dunno")["hint"]


def test_a_home_without_a_node_is_not_found(tmp_path: Path) -> None:
    nobody = Machine(tmp_path / "nobody")
    for argv in (["status"], ["list"], ["up"], ["down"], ["doctor"], ["create", "x"]):
        error = nobody.fails(3, *argv)
        assert error["code"] == "no_home" and "mesh init" in error["hint"]
    assert not nobody.home.exists()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """A running node for commands that change nothing."""
    created = Machine(tmp_path_factory.mktemp("shared") / "one")
    created.ok("init", "--name", "acme")
    created.ok("up", *LOOPBACK_ONLY)
    created.ok("create", "Something")
    yield created
    created.end()


@pytest.mark.parametrize(
    "argv",
    [
        ["status"],
        ["peers"],
        ["list"],
        ["tree"],
        ["search", "x"],
        ["show", "/"],
        ["history", "/"],
        ["invite", "--no-address"],
        ["watch", "--cursor", "0", "--limit", "1"],
        ["sync"],
        ["doctor"],
        ["help"],
    ],
)
def test_json_is_one_document_and_nothing_else(shared: Machine, argv: list[str]) -> None:
    before = shared.run("--json", *argv)
    after = shared.run(*argv, "--json")
    assert before.returncode == after.returncode == 0, (before, after)
    for run in (before, after):
        for line in run.stdout.splitlines():
            document: dict[str, Any] = json.loads(line)
            assert document["schema_version"] == 1 and "data" in document
    assert argv[0] == "watch" or len(before.stdout.splitlines()) == 1


def test_unique_prefixes_resolve_and_ambiguous_ones_are_reported(shared: Machine) -> None:
    created = [shared.ok("create", "Same name")["id"] for _ in range(2)]
    assert shared.ok("show", created[0][:10])["id"] == created[0]
    error = shared.fails(2, "show", "/Same name")
    assert all(node[:8] in error["message"] for node in created)


def test_lists_are_filtered_and_bounded(shared: Machine) -> None:

    folder = shared.ok("create", "A place", "--kind", "folder")["id"]
    inside = shared.ok("create", "Inside", "--under", folder, "--set", "description=Hidden WORD")
    inside.pop("existed")
    assert shared.ok("list", "--kind", "folder")[0]["id"] == folder
    assert shared.ok("list", "--under", folder) == [inside] == shared.ok("search", "hidden word")
    assert shared.ok("list", "--under", folder, "--status", "completed") == []
    shared.ok("update", inside["id"], "--set", "status=In-Progress")
    for spelling in ("In-Progress", "in progress", "in_progress"):
        (found,) = shared.ok("list", "--under", folder, "--status", spelling)
        assert (found["id"], found["status"]) == (inside["id"], "in_progress")
    assert len(shared.ok("list", "--limit", "1")) == 1
    assert shared.ok("list", "--limit", "0") == []
    all_ids = [item["id"] for item in shared.ok("list")]
    first, second = (item["id"] for item in shared.ok("list", "--limit", "2"))
    rest = [item["id"] for item in shared.ok("list", "--past", second)]
    assert [first, second, *rest] == all_ids
    assert [item["id"] for item in shared.ok("search", "", "--past", first)] == all_ids[1:]
    shared.fails(5, "list", "--under", folder, "--past", first)
    shared.fails(2, "list", "--limit", str(WORKNODES_MAX + 1))
    assert [item["depth"] for item in shared.ok("tree", folder)] == [0, 1]
    assert [item["depth"] for item in shared.ok("tree", "--depth", "0")] == [0]


def test_multiple_targets_are_processed_individually(shared: Machine) -> None:
    first, second = (shared.ok("create", "Old")["id"] for _ in range(2))
    run = shared.run("--json", "archive", first, "nonsense", second)
    done, refused, also = json.loads(run.stdout)["data"]
    assert [(result["id"], result["archived"]) for result in (done, also)] == [
        (first, True),
        (second, True),
    ]
    assert (refused["node"], refused["error"]["code"]) == ("nonsense", "not_found")
    assert run.returncode == 3 and run.stderr.startswith("mesh: no item matches 'nonsense'")
    assert shared.run("archive", first, second).stdout.count("✓ archived") == 2
    # A single target gives a single result, not a list.
    assert shared.ok("archive", first)["id"] == first


def test_unknown_command_is_refused_with_a_suggestion(shared: Machine) -> None:
    assert "`mesh create`" in shared.fails(2, "craete", "x")["hint"]
    assert "did you mean `mesh archive`?" in shared.fails(2, "archiv", "x")["hint"]
    assert "did you mean" not in shared.fails(2, "revok", "x")["hint"], "it is destructive"


@pytest.mark.parametrize(
    ("argv", "instead"),
    [
        ("add x", "`mesh create`"),
        ("rm x", "`mesh delete`"),
        ("ls", "`mesh list`"),
        ("create x --estimate 2h", "--set estimate=…"),
        ("create x --desc y", "--set description=…"),
        ("create Two words", "quotes"),
    ],
)
def test_command_names_of_other_tools_point_to_the_equivalent(
    shared: Machine, argv: str, instead: str
) -> None:
    assert instead in shared.fails(2, *argv.split())["hint"]


def test_a_key_names_the_same_worknode_again(shared: Machine) -> None:
    first = shared.ok("create", "Once", "--key", "k")
    again = shared.ok("create", "Another title", "--key", "k")
    assert (first.pop("existed"), again.pop("existed")) == (False, True)
    assert again == first


def test_text_comes_from_standard_input(shared: Machine) -> None:
    created = shared.ok("create", "Long", "--file", "-", stdin="one\ntwo\n")
    assert created["fields"]["description"] == "one\ntwo\n"


def test_repeated_import_creates_no_duplicates(shared: Machine) -> None:
    lines = [
        {"id": "a-1", "title": "One", "priority": 1, "updated_at": "2025-01-01T00:00:00Z"},
        {"id": "a-2", "title": "Two", "updated_at": "2025-01-01T00:00:00Z"},
    ]
    text = "\n".join(map(json.dumps, lines)) + "\nnonsense\n"
    first = shared.ok("import", "beads", "-", stdin=text)
    assert (first["created"], first["updated"], first["unchanged"]) == (2, 0, 0)
    assert first["skipped"][0]["line"] == 3 and first["skipped"][0]["reason"]
    again = shared.ok("import", "beads", "-", stdin=text)
    assert (again["created"], again["updated"], again["unchanged"]) == (0, 0, 2)


HEAVY = "{'trio', 'hypercorn', 'starlette', 'zeroconf', 'nacl'}"


@pytest.mark.new_interpreter
@pytest.mark.full
def test_a_client_command_loads_no_event_loop_and_no_server(running: Machine) -> None:
    program = (
        "import sys, atexit\n"
        f"atexit.register(lambda: print(sorted({HEAVY} & set(sys.modules)), file=sys.stderr))\n"
        "from cli.main import main\n"
        f"main(['--home', {str(running.home)!r}, *sys.argv[1:]])\n"
    )
    for argv in (["--help"], ["status"], ["create", "x"], ["list"], ["down"]):
        run = subprocess.run(
            [sys.executable, "-c", program, *argv],
            capture_output=True,
            text=True,
            cwd=ROOT,
            timeout=60,
            check=False,
        )
        assert run.returncode == 0, run
        assert run.stderr.splitlines()[-1] == "[]", argv


#: Modules that take longer to import than the node takes to respond.
SLOW = "{'attr', 'click', 'hashlib', 'msgpack', 'shutil', 'socket', 'subprocess', 'traceback'}"


@pytest.mark.new_interpreter
def test_frequent_agent_commands_import_almost_nothing(running: Machine) -> None:
    program = (
        "import sys, atexit\n"
        f"atexit.register(lambda: print(sorted({SLOW} & set(sys.modules)), file=sys.stderr))\n"
        "from cli.main import main\n"
        f"main(['--home', {str(running.home)!r}, *sys.argv[1:]])\n"
    )
    for argv in (["create", "x"], ["list"], ["ready", "--claim"], ["show", "/acme/x"]):
        # Skip `site`, which may import modules that the environment has installed.
        folders = os.pathsep.join(path for path in sys.path if path)
        run = subprocess.run(
            [sys.executable, "-S", "-c", program, *argv],
            capture_output=True,
            text=True,
            cwd=ROOT,
            env=os.environ | {"PYTHONPATH": folders},
            timeout=60,
            check=False,
        )
        assert run.returncode == 0, run
        assert run.stderr.splitlines()[-1] == "[]", argv


def test_broken_pipe_is_not_an_error(shared: Machine) -> None:
    run = subprocess.run(
        f"{sys.executable} -m cli --home {shared.home} tree | true; echo ${{PIPESTATUS[0]}}",
        shell=True,
        executable="/bin/bash",
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=60,
        check=False,
    )
    assert (run.stdout, run.stderr) == ("0\n", "")


def test_closed_stdout_gives_no_traceback(shared: Machine) -> None:
    run = subprocess.run(
        f"{sys.executable} -m cli --home {shared.home} tree >&-",
        shell=True,
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=60,
        check=False,
    )
    assert "Traceback" not in run.stderr, run


def test_writing_session_is_shown(shared: Machine) -> None:
    node = shared.ok("create", "By many")["short"]
    for name in ("ada", "bo"):
        shared.ok("--session", name, "update", node, "--set", f"description={name}")
    names = [row["session_name"] for row in shared.ok("history", node)]
    assert names[0] is None and names[-2:] == ["ada", "bo"]
    assert "bo at acme (" in shared.run("history", node).stdout
    seen = shared.run("watch", node, "--cursor", "0", "--limit", "4").stdout.splitlines()
    assert all(node in line and "By many" in line for line in seen)
    assert "updated description" in seen[-1] and "bo at acme (" in seen[-1]


def test_field_has_the_same_name_in_history_before_and_after_signing(shared: Machine) -> None:
    node = shared.ok("create", "Local")["id"]
    shared.ok("--session", "smith", "update", node, "--set", "progress=5", "--local")
    (waiting,) = [row for row in shared.ok("history", node) if row["entry"] is None]
    shared.ok("sync")
    (sealed,) = [row for row in shared.ok("history", node) if row["did"] == waiting["did"]][-1:]
    assert sealed["entry"] and sealed["field"] == waiting["field"] == "work:progress"
    assert sealed["session"] == waiting["session"] and len(sealed["session"]) == 32
