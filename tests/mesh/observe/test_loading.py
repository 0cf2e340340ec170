"""What a program's node loads, and what loading leaves behind."""

import gc
import subprocess
import sys

import pytest

from mesh.observe.loading import collector_paused

pytestmark = pytest.mark.new_interpreter


SERVING = """
import gc, sys, mesh
with mesh.init(home="home", listen=[], mdns=False) as m:
    m.create("first")
    m.serve(lambda task: 1, under="/", until_empty=True)
print(gc.isenabled(), *sys.modules)
"""


def test_the_collector_runs_again_after_a_failed_import():
    with pytest.raises(ImportError), collector_paused():
        assert not gc.isenabled()
        raise ImportError
    assert gc.isenabled()


def test_what_the_program_has_frozen_stays_frozen():
    gc.freeze()
    with collector_paused():
        pass
    assert gc.get_freeze_count() > 0


def test_a_collector_that_the_program_has_disabled_stays_so():
    gc.disable()
    try:
        with collector_paused():
            pass
        assert not gc.isenabled()
    finally:
        gc.enable()


@pytest.mark.integration
def test_a_serving_program_loads_neither_reports_nor_imports(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", SERVING], cwd=tmp_path, text=True)
    is_collecting, *loaded = output.split()
    assert is_collecting == "True"
    assert "mesh.api.sdk.loops.loop" in loaded
    assert not {"mesh.features.reporting.handlers", "mesh.features.imports"}.intersection(loaded)
