"""`python -m cli.demo [--data FILE]`. The exit code is 1 if the demo does not end as announced."""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from cli.client.socket import NotRunning
from cli.demo import backlog, landing
from cli.demo.machines import DemoFailed, Machine, form_mesh
from mesh.core.errors import MeshError


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m cli.demo", description="See `make demo`.")
    parser.add_argument(
        "--data", type=Path, help="share the tasks of a beads export, or a folder of them, instead"
    )
    data = parser.parse_args().data
    has_git, began_s = shutil.which("git") is not None, time.monotonic()
    if data is None and not has_git:
        print("git is not installed, so this demo shares a backlog without merging any code.")
    with ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="mesh-demo-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        machines = [Machine(name, folder) for name in ("anna", "ben", "cleo")]
        for machine in machines:
            stack.callback(machine.end)
        try:
            form_mesh(machines)
            if data is None and has_git:
                landing.run(machines, folder)
            else:
                backlog.run(machines, data, folder)
        except (DemoFailed, MeshError, NotRunning, OSError, subprocess.TimeoutExpired) as error:
            print(f"\nFAILED: {error}", file=sys.stderr)
            return 1
    print(f"\nDone in {time.monotonic() - began_s:.0f} s; all processes and files are removed.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
