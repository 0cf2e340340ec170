"""A node and a worker in a container in which only the volume can be written."""

import os
import subprocess
import sys

import pytest

from tests.acceptance.systemd import skip_reason
from tests.cli.machine import LOOPBACK_ONLY, ROOT

pytestmark = [pytest.mark.full, pytest.mark.skipif(bool(skip_reason()), reason="needs namespaces")]

SCRIPT = f"""
mount --bind "$VOLUME" "$VOLUME"
for it in /tmp /var/tmp; do mount --rbind $it $it; mount -o remount,bind,ro $it; done
mount -o remount,bind,ro /
mesh() {{ "$PYTHON" -m cli "$@"; }}
mesh init; mesh up {" ".join(LOOPBACK_ONLY)}
cd "$VOLUME"
mesh work -- sh -c 'echo shouted > "$(mktemp)" && cat "$TMPDIR"/tmp.*' &
"$PYTHON" -c 'import mesh
with mesh.connect() as m:
    list(m.map(["quiet"], key="rows", retries=0))'
mesh export / --batch rows --format csv
"""


def test_a_worker_and_an_export_use_the_home_for_temporary_files(tmp_path_factory):
    volume = tmp_path_factory.mktemp("v")
    variables = {"VOLUME": volume, "MESH_HOME": volume / "home", "PYTHON": sys.executable}
    kept = {name: os.environ[name] for name in ("PATH", "HOME")}
    isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    ran = subprocess.run(
        [*isolated, "sh", "-ec", SCRIPT],
        cwd="/",
        env={**kept, **variables, "PYTHONPATH": ROOT},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert ",quiet,done,shouted," in ran.stdout, ran
