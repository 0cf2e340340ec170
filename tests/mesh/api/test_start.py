"""A start loads what it uses, and a node loses no service for it."""

import os
import subprocess
import sys

import pytest

from tests.cli.forked import source_environment
from tests.cli.machine import ROOT

pytestmark = [pytest.mark.new_interpreter, pytest.mark.integration, pytest.mark.full]

# The checks are put off for longer, so that a slow machine does not reach them.
STARTING = """
import sys, mesh
from mesh.api import background
from mesh.observe.loading import load_lazy_modules

def loaded():
    print(*(name for name in list(sys.modules) if name.startswith("mesh.")))

background.FIRST_CHECK_S = 600
with mesh.init(home="home", listen=[], mdns=False) as m:
    m.create("first")
    loaded()
    load_lazy_modules()
    loaded()
"""
CHECKED = """
import sys, mesh
from pathlib import Path
from mesh.api import background
from mesh.features.monitoring import checks
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from tests.waiting import wait_until

checks.SPACE_BYTES_MIN = 2**80
init_mesh(Path("home"), "test", wall_ms())
if sys.argv[1]:
    Path("home/config.toml").write_text(f"alerts = [{sys.argv[1]!r}]")
    background.FIRST_CHECK_S = 600
with mesh.init(home="home", listen=[], mdns=False):
    alerts = Path("home/open-alerts.json")
    wait_until(lambda: alerts.exists() and "space" in alerts.read_text(), "the alert")
"""
LATER = {
    "mesh.api.sdk.loops.loop",
    "mesh.api.sdk.steps.steps",
    "mesh.features.budgets.spending",
    "mesh.features.landing.waits",
    "mesh.features.monitoring.checks",
    "mesh.features.pruning.keeper",
    "mesh.features.reporting.causes",
    "mesh.features.tasks.claiming.eligibility",
}


def test_a_start_puts_off_what_it_does_not_use_and_can_load_it_before_an_upgrade(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", STARTING], cwd=tmp_path, text=True)
    at_start, afterwards = (set(line.split()) for line in output.splitlines())
    assert not at_start & LATER, "a service or a guard needs a `lazy` import"
    # A start needs about 580. An eager import of one subject adds dozens.
    assert len(at_start) < 660
    assert afterwards >= LATER


@pytest.mark.parametrize("channel", ["", "console"])
def test_a_programs_node_runs_its_checks_and_at_once_if_it_has_a_channel(tmp_path, channel):
    command = [sys.executable, "-c", CHECKED, channel]
    subprocess.run(command, cwd=tmp_path, env=os.environ | source_environment(ROOT), check=True)
