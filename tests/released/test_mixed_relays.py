"""A released node beside one that uses a relay."""

import subprocess
import sys

import pytest

from tests.acceptance.machine import REPOSITORY
from tests.cli.machine import LOOPBACK_ONLY
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import ReleasedMachine

pytestmark = pytest.mark.integration
TOKEN = "t0ken" * 4
RELEASE_WITHOUT_RELAYS = "0.6.0"


def test_released_node_joins_directly_and_is_never_sent_the_token(tmp_path):
    words = [sys.executable, "-m", "cli", "relay", "--listen", "127.0.0.1:0"]
    options = {"env": {"MESH_RELAY_TOKEN": TOKEN}, "cwd": REPOSITORY, "text": True}
    joiner = ReleasedMachine(tmp_path / "joiner", RELEASE_WITHOUT_RELAYS)
    with subprocess.Popen(words, stdout=subprocess.PIPE, **options) as relay:
        try:
            with mixed_mesh(tmp_path, RELEASE_WITHOUT_RELAYS) as (new, old):
                ticket = new.ok("invite", "--relay", relay.stdout.readline().strip())["ticket"]
                joiner.ok("join", ticket, *LOOPBACK_ONLY)
                for machine in (joiner, old):
                    machine.ok("create", f"By {machine.home.name}")
                    converge(machine, new)
                assert TOKEN not in str(old.ok("status"))
                assert not any(
                    TOKEN.encode() in it.read_bytes() for it in old.home.glob("mesh.db*")
                )
        finally:
            joiner.end()
            relay.terminate()
    assert relay.returncode == 0
