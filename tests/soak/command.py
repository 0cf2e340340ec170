"""The command that `mesh work` runs for each task. Its arguments are FOLDER HOST LIFE."""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from pathlib import Path

from tests.judging.ledger import Ledger, digest


def main(folder: str, host: str, life: str) -> None:
    job = json.loads(Path(os.environ["MESH_INPUT_FILE"]).read_text())
    run = f"{life}/{os.getpid()}"
    ledger = Ledger(Path(folder)).stamped(host=host, life=life, run=run, key=job["key"])

    def stop(*_: object) -> None:
        ledger.note("end", outcome="Stopped", message="SIGTERM")
        sys.exit(1)

    signal.signal(signal.SIGTERM, stop)
    ledger.note("start", type=job["type"], task=os.environ["MESH_TASK_ID"])
    [[_, seconds]] = job["program"]
    time.sleep(seconds)
    print(run, end="", flush=True)
    ledger.note("end", outcome="done", digest=digest(run))


if __name__ == "__main__":
    main(*sys.argv[1:])
