"""Tests of other folders, run once more under the settings of a Mac."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
SDK = ("tests/mesh/api/sdk",)
#: One test of each operation that moves a database.
MOVES = (
    "tests/cli/commands/test_prune.py::test_a_program_prunes_through_a_running_node",
    "tests/cli/commands/test_backup.py::test_a_running_node_is_backed_up_and_restored",
    "tests/worst/test_damage.py::test_corrupt_schema_is_reported_and_repaired",
)
STORAGE = (
    *("tests/mesh/storage", "tests/mesh/features/backup", "tests/worst/test_backup.py"),
    "tests/worst/test_damage.py",
    *("tests/mesh/node/test_bootstrap.py", "tests/mesh/node/test_pruning.py"),
    *("tests/mesh/node/test_pruning_erasure.py", "tests/mesh/node/test_pruned_repair.py"),
    *(f"tests/cli/commands/test_{name}.py" for name in ("backup", "join", "prune")),
)
KEEPS_ITS_LOG = """
import os, sqlite3
database = sqlite3.connect("probe.db")
database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t(x)")
database.close()
raise SystemExit(not os.path.exists("probe.db-wal"))
"""

pytestmark = [pytest.mark.full, pytest.mark.timeout(3_600)]


@pytest.fixture
def passes(tmp_path_factory):
    def run(tests, *, before=":", **variables):
        # Short, since the tests put sockets there.
        options = ("-q", "-p", "no:cacheprovider", "--basetemp", tmp_path_factory.mktemp("t"))
        argv = ("sh", "-ec", f'{before}; exec "$@"', "sh", sys.executable, "-m", "pytest")
        argv += (*options, *tests)
        inherited = {name: value for name, value in os.environ.items() if "PYTEST" not in name}
        done = subprocess.run(
            argv, cwd=ROOT, env=inherited | variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout[-20_000:] + done.stderr

    return run


@pytest.fixture
def apples_sqlite(tmp_path):
    """A library to preload, with which SQLite keeps its write-ahead log."""
    if sys.platform != "linux" or shutil.which("cc") is None:
        pytest.skip("needs Linux and a C compiler")
    library, source = tmp_path / "persist_wal.so", ROOT / "tests/mesh/storage/persist_wal.c"
    subprocess.run(("cc", "-shared", "-fPIC", "-o", library, source, "-ldl"), check=True)
    probe, variables = (sys.executable, "-c", KEEPS_ITS_LOG), {"LD_PRELOAD": str(library)}
    if subprocess.run(probe, cwd=tmp_path, env=os.environ | variables, check=False).returncode:
        pytest.skip("needs a Python that loads libsqlite3.so.0")
    return str(library)


@pytest.mark.parametrize(
    "tests",
    [pytest.param(MOVES, id="moves"), pytest.param(STORAGE, id="all", marks=pytest.mark.slow)],
)
def test_storage_works_with_apples_sqlite(passes, apples_sqlite, tests):
    passes(tests, LD_PRELOAD=apples_sqlite)


@pytest.mark.slow
def test_the_sdk_works_with_256_open_files(passes):
    # This lowers the hard limit too, so raising the soft one does not help.
    passes(SDK, before="ulimit -n 256")
