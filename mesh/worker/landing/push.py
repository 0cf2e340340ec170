"""Landing by a push to the target."""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import define, frozen

from mesh.worker.git.remotes.remote import ChangeRefused
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.landing import vetting
from mesh.worker.landing.route import Candidate, Ending, Landed
from mesh.worker.landing.target import TargetJudge
from mesh.worker.landing.vetting import OnTarget, Rejected, Unchanged, Vetted
from mesh.worker.protocols import Client
from mesh.worker.queue.turn import Raced
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery


@define
class Push:
    """The `Destination` that is the target itself."""

    judge: TargetJudge
    delivery: QueuedDelivery
    is_ordered: bool = True
    _worktree: Worktree | None = None

    def footing(self, tip: str, delivery: QueuedDelivery) -> str:
        self.delivery = delivery
        return tip

    def vet(self, base: str) -> Vetted | Rejected | Unchanged | OnTarget:
        repository = self.judge.target.remote.repository
        return vetting.vet(self.judge.client, repository, self.delivery, base)

    def prepare(self, merge: str) -> None:
        self._worktree = self.judge.merger.open_for_push(merge)

    def send(self, candidate: Candidate) -> Ending | Raced:
        judge = self.judge
        target = self.judge.target
        merge = candidate.merge
        try:
            if not target.remote.push(
                judge.client,
                merge,
                onto=candidate.tip,
                worktree=self._worktree,
                task=self.delivery["id"],
                delivered=self.delivery["commit"],
            ):
                return Raced()
        except ChangeRefused as error:
            return Rejected(mask(error.message), "refused")
        with target.lock:
            target.schedule.pushed()
        note = " (flaky)" if candidate.is_flaky else ""
        return Landed(merge, self.delivery["commit"], note, has_passed=bool(judge.merger.check))


@frozen
class Direct:
    """The `Route` of a lander that pushes. Nothing happens on it between turns."""

    is_expecting: bool = False
    merged_elsewhere: frozenset[str] = frozenset()

    def poll(self, client: Client) -> bool:  # noqa: ARG002
        return True

    def destination(self, judge: TargetJudge, delivery: QueuedDelivery) -> Push:
        return Push(judge, delivery)
