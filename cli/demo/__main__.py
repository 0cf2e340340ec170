"""`python -m cli.demo [--data FILE] [--ui]`. The exit code is 1 if the demo fails."""

from __future__ import annotations

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from cli.demo import backlog, landing
from cli.demo.machines import DemoFailed, Machine, form_mesh, heading
from mesh.api.socket.client import NotRunning
from mesh.core.errors import MeshError

_TOUR: Final = Path(__file__).parents[2] / "examples/regions/tour.py"
#: The limit for the tour, which takes about 12 s on an idle machine.
_TOUR_TIMEOUT_S: Final = 180.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m cli.demo", description="See `make demo`.")
    parser.add_argument(
        "--data", type=Path, help="share the tasks of a beads export, or a folder of them, instead"
    )
    parser.add_argument("--ui", action="store_true", help="serve the web UI until Ctrl-C")
    options = parser.parse_args()
    data = options.data
    has_git = shutil.which("git") is not None
    began_s = time.monotonic()
    if data is None and not has_git:
        print("git is not installed, so this demo shares a backlog without merging any code.")
    with ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="mesh-demo-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        machines = [Machine(name, folder) for name in ("anna", "ben", "cleo")]
        for machine in machines:
            stack.callback(machine.end)
        try:
            if data is None and not options.ui:
                heading("== A research pipeline in two regions, with a contractor ==")
                _run_tour()
                heading("== Workers on three machines ==")
            form_mesh(machines)
            if options.ui:
                print(f"\nWatch the demo at {machines[0].call('ui')['url']}", flush=True)
            if data is None and has_git:
                landing.run(machines, folder)
            else:
                backlog.run(machines, data, folder)
            if options.ui:
                _serve_ui(machines)
        except (DemoFailed, MeshError, NotRunning, OSError, subprocess.TimeoutExpired) as error:
            print(f"\nFAILED: {error}", file=sys.stderr)
            return 1
    print(f"\nDone in {time.monotonic() - began_s:.0f} s; all processes and files are removed.")
    return 0


def _run_tour() -> None:
    """Run the tour of `examples/regions` as its reader would. Raises DemoFailed."""
    command = [sys.executable, "-u", str(_TOUR)]
    if subprocess.run(command, timeout=_TOUR_TIMEOUT_S, check=False).returncode:  # noqa: S603 - our own interpreter and example
        raise DemoFailed(f"{_TOUR} has failed; its error is above")


def _serve_ui(machines: list[Machine]) -> None:
    """Print a new single-use sign-in link for the demo's web UI, and wait for Ctrl-C."""
    survivor = next(machine for machine in machines if machine.pid is not None)
    # Closing the terminal must stop the nodes too.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with suppress(KeyboardInterrupt):
        print(f"\nThe web UI is at {survivor.call('ui')['url']}\nPress Ctrl-C to stop.", flush=True)
        signal.pause()


if __name__ == "__main__":
    sys.exit(main())
