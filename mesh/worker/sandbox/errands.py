"""Running an agent's own program outside every cell, for a request about the user's account."""

from __future__ import annotations

import os
import subprocess
import tempfile
from typing import Final

from mesh.observe.process_tree import WORKER_MARKER
from mesh.worker.clock import Clock

_OUTPUT_BYTES_MAX: Final = 1024 * 1024
_POLL_S: Final = 0.2


def run_errand(
    argv: tuple[str, ...], *, stdin: bytes, answer: bytes, clock: Clock, seconds_max: float
) -> bytes:
    """
    Run *argv* where no project's settings apply, and no stop of the worker cuts it.

    Its *stdin* is closed once its output has *answer*. Returns that output. Raises OSError.
    """
    environment = {name: value for name, value in os.environ.items() if name != WORKER_MARKER}
    deadline_s = clock.now() + seconds_max
    with (
        tempfile.TemporaryFile() as output,
        subprocess.Popen(  # noqa: S603 - a profile's fixed command
            argv,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env={**environment, "PWD": "/"},
            start_new_session=True,
        ) as process,
    ):
        assert process.stdin is not None
        process.stdin.write(stdin)
        while process.poll() is None and clock.now() < deadline_s:
            if answer in os.pread(output.fileno(), _OUTPUT_BYTES_MAX, 0):
                process.stdin.close()
            clock.sleep(_POLL_S)
        process.kill()
        return os.pread(output.fileno(), _OUTPUT_BYTES_MAX, 0)
