"""`mesh wait`: block until an item reaches a status or the timeout expires."""

from __future__ import annotations

import time
from math import inf
from typing import Any, Final

from cli import interrupts
from cli.app import App
from cli.output.render import or_dash, short
from cli.output.tasks import wait as render
from cli.parsing.from_spec import handwritten
from mesh.core.errors import Unavailable
from mesh.operations.spec import Operation
from mesh.operations.specs.tasks import WAIT_S_MAX

_TOLERANCE_S: Final = 0.05


@handwritten("wait")
def wait(app: App, operation: Operation, args: dict[str, Any]) -> int:
    from mesh.worknode.syntax.text import parse_duration  # noqa: PLC0415 - beside its use

    limit = args.pop("timeout", None)
    deadline_s = time.monotonic() + (inf if limit is None else parse_duration(limit))
    with interrupts.exiting(130):
        while True:
            remaining_s = max(0.0, min(WAIT_S_MAX, deadline_s - time.monotonic()))
            data = app.call(
                operation.name, {**args, "seconds": remaining_s}, timeout_s=2 * WAIT_S_MAX
            )
            if data["reached"]:
                app.done(data, render(data))
                return 0
            if time.monotonic() >= deadline_s - _TOLERANCE_S:
                raise Unavailable(
                    f"timed out: {short(data)} is still {or_dash(data['status'])} after {limit}",
                    hint="wait longer with --timeout, or see why: mesh show",
                )
