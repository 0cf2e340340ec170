"""
The full result types of the handlers that can also give a short answer.

Such a handler declares only the keys of its short answer. Unless the caller asks for the short
answer, the result also has the keys of `WorknodeView`. The classes are final, so that mypy can
narrow a union of them by testing for a key. Import this module only for annotations, since it loads
the features.
"""

from __future__ import annotations

from typing import final

from mesh.features.agents.claim_views import WorkView
from mesh.features.automation.questions import Answered
from mesh.features.landing.reverts import Reopened
from mesh.features.reporting.handlers import TaskDetails
from mesh.features.tasks.batches.batches import CancelledBatch
from mesh.features.tasks.finishing.completion import DoneResult
from mesh.features.tasks.finishing.review import DecidedGoal, DecidedRequest
from mesh.features.tasks.managing.batch_reopening import ReopenedBatch
from mesh.features.tasks.managing.shortcuts import StillOpen
from mesh.features.tree.handlers import Created, WorknodeDetails
from mesh.worknode.items.view import WorknodeView


@final
class FullWorknodeSummary(WorknodeView):
    """`WorknodeSummary` in a full answer."""


@final
class FullAnswered(Answered, WorknodeView):
    """`Answered` in a full answer."""


@final
class FullCancelledBatch(CancelledBatch, WorknodeView):
    """`CancelledBatch` in a full answer."""


@final
class FullCreated(Created, WorknodeView):
    """`Created` in a full answer."""


@final
class FullDecidedGoal(DecidedGoal, WorknodeView):
    """`DecidedGoal` in a full answer."""


@final
class FullDecidedRequest(DecidedRequest, WorknodeView):
    """`DecidedRequest` in a full answer."""


@final
class FullDoneResult(DoneResult, WorknodeView):
    """`DoneResult` in a full answer."""


@final
class FullReopened(Reopened, WorknodeView):
    """`Reopened` in a full answer."""


@final
class FullReopenedBatch(ReopenedBatch, WorknodeView):
    """`ReopenedBatch` in a full answer."""


@final
class FullStillOpen(StillOpen, WorknodeView):
    """`StillOpen` in a full answer."""


@final
class FullTaskDetails(TaskDetails, WorknodeView):
    """`TaskDetails` in a full answer."""


@final
class FullWorknodeDetails(WorknodeDetails, WorknodeView):
    """`WorknodeDetails` in a full answer."""


@final
class FullWorkView(WorkView, WorknodeView):
    """`WorkView` in a full answer."""
