"""The task, the step and the worker as fields of a log record."""

from __future__ import annotations

import logging
from typing import Final

from mesh.api.sdk.runs.observer import IN_STEP, LogFields
from mesh.api.sdk.runs.run import CURRENT

_OUTSIDE_A_RUN: Final = dict.fromkeys(LogFields.__annotations__)


def log_fields(record: logging.LogRecord) -> bool:
    """
    Add `mesh_task`, `mesh_attempt`, `mesh_step`, `mesh_swarm` and `mesh_worker` to *record*.

    Use it as a filter of a logging handler: `handler.addFilter(mesh.log_fields)`. It drops no
    record. Outside a run, each field is None.
    """
    run = CURRENT.get()
    observer = IN_STEP.get() if run is None else run.observer
    for name, value in (_OUTSIDE_A_RUN if observer is None else observer.log_fields()).items():
        record.__dict__.setdefault(name, value)
    return True
