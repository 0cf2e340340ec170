"""Where a lander's checked merges go, and the values in which a turn ends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from attrs import frozen

from mesh.core.checks import OldCheck, OldTests
from mesh.worker.landing.target import TargetJudge
from mesh.worker.landing.vetting import OnTarget, Rejected, Unchanged, Vetted
from mesh.worker.protocols import Client
from mesh.worker.queue.turn import Raced

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery


@frozen
class Landed:
    """
    The task is complete, with *commit* on the target.

    Attributes:
        merged: The delivered commit that *commit* brought in; None if nothing changed.
        note: Follows the line that is printed.
        has_passed: *commit* is the target's tip, and has just passed the check.
    """

    commit: str
    merged: str | None
    note: str = ""
    has_passed: bool = False


@frozen
class Proposed:
    """The delivery is in the task's pull request, which *is_new* or was updated."""

    url: str
    is_new: bool


Ending = Landed | Proposed | Rejected


@frozen
class Candidate:
    """A *merge* onto *tip* that has a receipt. It changes *check_files*, which define the check."""

    tip: str
    merge: str
    is_flaky: bool
    check_files: tuple[str, ...]
    old_tests: OldTests | None = None
    old_check: OldCheck | None = None
    skip_files: tuple[str, ...] = ()


class Destination(Protocol):
    """Where one turn sends its delivery. Each method may raise the error for which it waits."""

    @property
    def is_ordered(self) -> bool:
        """Whether deliveries arrive in the order of their claims, so that a turn can predict."""

    def footing(self, tip: str, delivery: QueuedDelivery) -> str:
        """
        Return the commit onto which *delivery* is merged.

        That is *tip*, plus any pull requests that were below the delivery in its stack when the
        queue was last read.
        """

    def vet(self, base: str) -> Vetted | Rejected | Unchanged | OnTarget:
        """Return what is to be merged onto *base* and checked."""

    def prepare(self, merge: str) -> None:
        """Do the slow part of sending. The receipt, the last chance to stop, comes after this."""

    def send(self, candidate: Candidate) -> Ending | Raced: ...


class Route(Protocol):
    """How a lander lands: by pushing (`push.Direct`), or by pull requests (`forge.writer`)."""

    @property
    def is_expecting(self) -> bool:
        """Whether something outside the queue is running, after which there may be work."""

    @property
    def merged_elsewhere(self) -> frozenset[str]:
        """Delivered commits that have landed without a trace in the target's history."""

    def poll(self, client: Client) -> bool:
        """Do what is due between turns and during long ones; return whether to take turns."""

    def destination(self, judge: TargetJudge, delivery: QueuedDelivery) -> Destination:
        """Return the destination of a turn, before its claim. Raises why there can be no turn."""
