"""
`python -IS reaper.py COMMAND…`: run a command on Linux, and end the daemons that it leaves.

A daemon such as Redis leaves its session, outlives its parent and overwrites its variables, so no
`ProcessTree` would find it. The kernel makes this process the parent of such orphans.
"""

import ctypes
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

_PR_SET_CHILD_SUBREAPER = 36


def main() -> None:
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # The command gets these signals too, and this process must outlast it.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)
    restored = (signal.SIGPIPE, signal.SIGXFSZ)
    command = os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ, setsigdef=restored)
    sys.path.append(str(Path(__file__).parents[2]))
    from mesh.observe.process_tree import ProcessTree  # noqa: PLC0415 - only now on the path
    from mesh.observe.processes import identity  # noqa: PLC0415

    while (ended := os.wait())[0] != command:
        pass
    ProcessTree("", known=frozenset({identity(os.getpid())})).terminate()
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    if (code := os.waitstatus_to_exitcode(ended[1])) < 0:
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    sys.exit(code)


if __name__ == "__main__":
    main()
