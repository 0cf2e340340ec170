"""The values, steps and keys of 0.12.0 load and are found, and its workers resume our steps."""

import json
import os
import subprocess
import sys

import pytest

from tests.cli.forked import source_environment
from tests.cli.machine import ROOT
from tests.released import valued_agents
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_environment

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.new_interpreter]
RELEASE = "0.12.0"


def run(machine, ledger, action, *, hash_seed):
    is_old = hasattr(machine, "release")
    source = release_environment(RELEASE) if is_old else source_environment(ROOT)
    environment = os.environ | source | {"PYTHONHASHSEED": str(hash_seed)}
    command = [sys.executable, "-P", valued_agents.__file__, machine.home, ledger, action]
    return json.loads(subprocess.check_output(command, env=environment, timeout=120))


def test_nothing_that_the_release_has_paid_for_is_paid_again(tmp_path):
    ledger = tmp_path / "ledger"
    with mixed_mesh(tmp_path, RELEASE) as (new, old):
        ids = run(old, ledger, "submit", hash_seed=1)
        sale, shipment = ids[:2]
        paid = ledger.read_text()
        converge(new, old)

        new.ok("answer", sale, "yes")
        new.ok("redrive", shipment)
        assert run(new, ledger, "submit", hash_seed=2) == ids
        # A redrive runs the failed child again, and not its sibling.
        assert ledger.read_text() == paid + "check 31\n"
        assert {it for it in ids if new.ok("show", it)["stage"] != "done"} == {shipment}
        assert len(new.ok("show", shipment)["attempts"]) == 2
        converge(new, old)


def test_a_worker_of_the_release_resumes_our_steps(tmp_path):
    ledger = tmp_path / "ledger"
    with mixed_mesh(tmp_path, RELEASE) as (new, old):
        quote = run(new, ledger, "quote", hash_seed=1)[0]
        paid = ledger.read_text()
        new.ok("answer", quote, "yes")
        converge(new, old)

        assert run(old, ledger, "quote", hash_seed=2) == [quote]
        assert (old.ok("show", quote)["stage"], ledger.read_text()) == ("done", paid)
        converge(new, old)
