"""The task, the step and the worker as fields of a log record."""

from __future__ import annotations

import logging
from typing import Final

from mesh.api.sdk.run import CURRENT, LogFields

_OUTSIDE_A_RUN: Final = dict.fromkeys(LogFields.__annotations__)


def log_fields(record: logging.LogRecord) -> bool:
    """
    Add `mesh_task`, `mesh_attempt`, `mesh_step`, `mesh_swarm` and `mesh_worker` to *record*.

    Use it as a filter of a logging handler: `handler.addFilter(mesh.log_fields)`. It drops no
    record. Outside a run, each field is None.
    """
    run = CURRENT.get()
    for name, value in (_OUTSIDE_A_RUN if run is None else run.log_fields()).items():
        record.__dict__.setdefault(name, value)
    return True
