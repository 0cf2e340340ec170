"""
`mesh land`, killed by SIGKILL right after one step: `python -m … STEP ARGUMENT…`.

A step is a git command or an operation. Those that change nothing are not counted, because dying
after one of them is the same as dying after the step before.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from typing import Any

from cli.main import main
from mesh.worker.connection import Connection
from mesh.worker.git.clones.process import Git
from mesh.worker.landing import lander

STEPS = {
    *("fetch", "add", "merge", "commit-tree", "push", "bundle", "update-ref", "remove"),
    *(
        "landing_claim",
        "attach",
        "file_upload",
        "landing_receipt",
        "lander_advance",
        "landing_accept",
    ),
}


def dying(function: Callable[..., Any], left: list[int]) -> Callable[..., Any]:
    def call(self: object, *arguments: Any, **options: Any) -> Any:
        result = function(self, *arguments, **options)
        if steps := STEPS.intersection(word for word in arguments if isinstance(word, str)):
            left[0] -= 1
            if left[0] == 0:
                print(*steps, flush=True)
                os.kill(os.getpid(), signal.SIGKILL)
        return result

    return call


if __name__ == "__main__":
    left = [int(sys.argv.pop(1))]
    # Upkeep during a turn would make the number of a step depend on timing.
    lander.POLL_S = 3_600
    Git.run = dying(Git.run, left)
    Connection._call_once = dying(Connection._call_once, left)
    sys.exit(main())
