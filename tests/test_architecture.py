"""Architecture rules checked on every file, with tests that each check can fail."""

from __future__ import annotations

import subprocess
from functools import cache
from pathlib import Path

import pytest

from tests import architecture as rules
from tests.architecture import Module

ROOT = Path(__file__).resolve().parent.parent


@cache
def modules() -> dict[str, Module]:
    """Read all modules of the project, once per process."""
    return rules.modules_of(ROOT)


def shipped() -> dict[str, Module]:
    return {name: m for name, m in modules().items() if name.split(".")[0] in rules.PACKAGES}


def files_of_the_project() -> list[Path]:
    """Return the tracked and new files, except ignored ones."""
    listing = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        check=False,
        text=True,
    )
    if listing.returncode != 0:
        pytest.skip("no git checkout here, so the files of the project cannot be told apart")
    # A file may be deleted on disk and still be listed.
    return [path for name in listing.stdout.split("\0") if name and (path := ROOT / name).is_file()]


# The rules, over the whole tree.


@pytest.mark.full
def test_the_walk_sees_every_package() -> None:
    assert set(rules.PACKAGES) - {"crdt"} <= set(modules())
    assert "tests.test_architecture" in modules()


def test_layers_below_the_drivers_are_pure() -> None:
    pure = [module for name, module in shipped().items() if rules.is_pure(name)]
    assert [v for module in pure for v in rules.purity_violations(module)] == []


def test_functions_stay_short() -> None:
    assert [v for module in modules().values() for v in rules.size_violations(module)] == []


def test_no_module_imports_from_a_test_file() -> None:
    test_files = {name for name in modules() if name.rpartition(".")[2].startswith("test_")}
    imported = [
        f"{module.name}:{item.line}: move {item.target} to a module that is not a test"
        for module in modules().values()
        for item in rules.imports_of(module)
        if item.base in test_files or item.target in test_files
    ]
    assert imported == []


def test_importing_mesh_is_cheap() -> None:
    assert rules.heavy_at_import("mesh", modules(), rules.HEAVY_FOR_CLIENTS) == []


def test_client_commands_start_without_trio_and_the_server() -> None:
    if "cli.main" not in modules():
        pytest.skip("there is no cli/main.py")
    assert rules.heavy_at_import("cli.main", modules(), rules.HEAVY_FOR_CLIENTS) == []


def test_frequent_agent_commands_import_almost_nothing() -> None:
    banned = rules.HEAVY_FOR_CLIENTS | {"attrs", "click", "msgpack", "nacl", "subprocess"}
    for name in (
        "cli.main",
        "cli.client.session",
        "cli.coding_agents.hook",
        "cli.coding_agents.mcp_stdio",
        "mesh.api.socket.client",
    ):
        assert rules.heavy_at_import(name, modules(), banned) == []


def test_a_node_starts_without_the_http_server() -> None:
    for name in (
        "mesh.api.socket.server",
        "mesh.features.automation.runner",
        "mesh.features.runs.claim_reaper",
        "mesh.node.node",
    ):
        loaded = rules.heavy_at_import(name, modules(), rules.SERVERS)
        # Lazy names exist for the commands' sake; a node needs the modules behind them.
        assert [chain for chain in loaded if not chain.endswith("(lazy)")] == []


def test_simulations_never_load_an_event_loop() -> None:
    simulations = [m for name, m in shipped().items() if rules.is_under(name, rules.SIMULATIONS)]
    banned = rules.NEVER_IN_SIMULATIONS
    loaded = [v for m in simulations for v in rules.heavy_at_import(m.name, modules(), banned)]
    written = [
        f"{m.name}:{item.line}: imports {item.target}"
        for m in simulations
        for item in rules.imports_of(m)
        if item.target.split(".")[0] in banned
    ]
    assert loaded + written == []


def test_project_contains_no_forbidden_words() -> None:
    found = []
    for path in files_of_the_project():
        content = path.read_bytes()
        if b"\0" not in content:
            name = path.relative_to(ROOT).as_posix()
            found += rules.word_violations(name, content.decode("utf-8", errors="replace"))
    assert found == []


# Each rule can fail.


@pytest.mark.parametrize(
    "source",
    [
        "import trio",
        "from socket import socket",
        "def f():\n    import time",
        "from os import urandom",
        "import urllib.request",
        "import datetime\ndatetime.datetime.now()",
        "from datetime import datetime as d\nd.utcnow()",
        "import random\nrandom.random()",
        "from random import shuffle",
        "import random as r\nr.Random(1)",
        "from random import Random\nx = Random()",
        "from random import Random\nx = field(factory=Random)",
        "open('x')",
        "from nacl.signing import SigningKey as K\nK.generate()",
        "import keys\nkeys.SigningKey.generate()",
        "import nacl.utils\nnacl.utils.random(32)",
        "from nacl.bindings import crypto_sign_keypair",
        "async def handle(): pass",
    ],
)
def test_impurity_is_found(source: str) -> None:
    assert rules.purity_violations(Module("capability.keys", source))


def test_purity_check_allows_injected_dependencies() -> None:
    source = (
        "from random import Random\nfrom datetime import datetime\nimport nacl.bindings\n"
        "def f(random: Random, open, at: datetime) -> int:\n"
        "    nacl.bindings.crypto_sign_seed_keypair(bytes(32))\n"
        "    return random.randrange(3)\n"
    )
    assert rules.purity_violations(Module("capability.keys", source)) == []


def test_nacl_stays_in_two_packages() -> None:
    source = "import nacl.signing"
    assert rules.purity_violations(Module("mesh.channel.noise", source)) == []
    assert rules.purity_violations(Module("mesh.replica.log", source))


def test_long_functions_are_found() -> None:
    for lines, violations in ((59, 0), (60, 1)):
        module = Module("crdt.sets", "def f():\n" + "    g()\n" * lines)
        assert len(rules.size_violations(module)) == violations


def test_a_functions_docstring_and_comments_do_not_count_as_its_length() -> None:
    head = 'def f():\n    """\n    Why.\n    """\n'
    for lines, violations in ((59, 0), (60, 1)):
        module = Module("crdt.sets", head + "    # Why.\n    g()  # Why.\n" * lines)
        assert len(rules.size_violations(module)) == violations


def test_heavy_imports_are_found_through_other_modules() -> None:
    sources = {
        "cli": "",
        "cli.main": "from cli import late, table",
        "cli.late": "def f():\n    import trio\nif TYPE_CHECKING:\n    import trio",
        "cli.table": "try:\n    from mesh.node import driver\nexcept ImportError:\n    pass",
        "mesh": "def __getattr__(name): ...",
        "mesh.node": "import trio.abc",
        "mesh.node.driver": "",
    }
    packages = {"cli", "mesh", "mesh.node"}
    modules = {n: Module(n, s, is_package=n in packages) for n, s in sources.items()}
    assert rules.heavy_at_import("cli.late", modules, {"trio"}) == []
    assert rules.heavy_at_import("cli.main", modules, {"trio"}) == [
        "cli.main → cli.table → mesh.node → trio"
    ]


def test_a_lazy_name_is_not_forced_at_import() -> None:
    sources = {"cli.main": "from mesh import open_node", "mesh": "def __getattr__(name): ..."}
    modules = {n: Module(n, s, is_package=n == "mesh") for n, s in sources.items()}
    assert rules.heavy_at_import("cli.main", modules, ()) == ["cli.main → mesh.open_node (lazy)"]


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("mesh/a.py", "# TO" + "DO: later"),
        ("Makefile", "# FIX" + "ME"),
    ],
)
def test_forbidden_words_are_found(path: str, text: str) -> None:
    assert len(rules.word_violations(path, text)) == 1


def test_word_check_has_no_false_positives() -> None:
    assert rules.word_violations("mesh/a.py", "# TO" + "DO(#12): later") == []
    assert rules.word_violations("tests/vectors/a.json", '{"title": "TO' + 'DO"}') == []
