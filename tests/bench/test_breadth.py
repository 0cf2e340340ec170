"""No read about one item or one page makes more function calls in a larger mesh."""

import os
import subprocess
import sys

import pytest

from tests.bench.breadth.questions import reads
from tests.cli.machine import ROOT


@pytest.mark.full
@pytest.mark.timeout(900)
def test_no_read_of_one_item_or_page_grows_with_the_mesh():
    variables = {name: it for name, it in os.environ.items() if not name.startswith("MESH_")}
    counted = subprocess.run(
        [sys.executable, "-m", "tests.bench.breadth.counts"],
        cwd=ROOT,
        env=variables | {"PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert counted.returncode == 0, counted.stdout + counted.stderr
    asked = {(name, text) for growth, name, text in reads() if growth == "one"}
    assert f"0 of {len(asked)} reads" in counted.stdout
