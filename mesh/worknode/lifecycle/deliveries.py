"""
Deliveries: finished work that must be approved or merged before its task is completed.

Each verdict names the delivery that it judges, so an approval never carries over to another attempt
or commit. Verdicts are in the approval namespace, which only members with APPROVE can write.

A *hold* returns a delivery from `landing` to `review`: it asks for verdicts that have seen it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from crdt.cells import Dot
from crdt.classes import frozen
from mesh.worknode.lifecycle.delivery import ATTESTED, OVERRIDE, REVIEWED, Verdict
from mesh.worknode.lifecycle.facts import Approved, Delivered, Fact, Held
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.syntax.text import Json


@frozen
class Hold:
    """
    A lander's demand that a delivery be reviewed before it lands.

    Attributes:
        keys: What this and earlier holds on the delivery were about, so that none is repeated.
        missing: The verdicts that it still waits for.
    """

    reason: str
    files: tuple[str, ...]
    keys: tuple[str, ...]
    missing: frozenset[Verdict]


@frozen
class Delivery:
    """
    A result that was submitted for review or landing.

    Attributes:
        approvals: The last approving verdict of each name.
        missing_as_delivered: The approvals that it still needs, apart from those of a hold.
        target: Where it is to be merged, if anywhere.
    """

    fact: Delivered
    approvals: Mapping[str, Approved]
    missing_as_delivered: frozenset[Verdict]
    target: Json
    hold: Hold | None

    @classmethod
    def of(cls, fact: Delivered, about: Sequence[Fact], target: Json) -> Delivery:
        """Return the delivery that *fact* made, given the facts *about* it in order."""
        holds = [it for it in about if isinstance(it, Held)]
        given = [it for it in about if isinstance(it, Approved)]
        needs = fact.document.get("needs")
        if not isinstance(needs, list):
            # A delivery that 0.1.0 has stored has no `needs`, and only validators.
            needs = [ATTESTED]
        if isinstance(target, dict) and "round" in target and not fact.is_legacy:
            # A machine that had missed a reopening may have written the target since.
            target = {**target, "round": fact.round}
        approvals = {it.name: it for it in given}
        return cls(fact, approvals, _missing(needs, given), target, _hold(holds, given))

    @property
    def document(self) -> Mapping[str, Json]:
        """The stored submission: `attempt`, `by`, `commit`, `files` and `needs`."""
        return self.fact.document

    @property
    def is_approved(self) -> bool:
        """Whether it has the approvals that its gates ask for. A hold may ask for more."""
        return not self.missing_as_delivered

    @property
    def hlc(self) -> int:
        return self.fact.hlc

    @property
    def dot(self) -> Dot:
        return self.fact.dot

    @property
    def judged_hlc(self) -> int:
        """When it got its latest approval; without one, when it was made."""
        return max(fact.hlc for fact in (self.fact, *self.approvals.values()))

    @property
    def commit(self) -> Json:
        return self.document.get("commit")

    @property
    def tests_reason(self) -> str | None:
        verdict = self.approvals.get(ATTESTED)
        return verdict.tests_reason if verdict else None

    @property
    def missing(self) -> frozenset[Verdict]:
        """The approvals that it still needs."""
        return self.missing_as_delivered.union(self.hold.missing if self.hold else ())

    @property
    def attempt(self) -> int:
        return int(self.document["attempt"])

    @property
    def stage(self) -> Stage:
        return Stage.LANDING if self.target and not self.missing else Stage.REVIEW


def _missing(needs: Sequence[Json], approvals: Iterable[Approved]) -> frozenset[Verdict]:
    given = {approval.name for approval in approvals}
    if OVERRIDE in given:
        return frozenset()
    names: tuple[Verdict, ...] = (ATTESTED, REVIEWED)
    return frozenset(name for name in names if name in needs and name not in given)


def _hold(holds: Sequence[Held], approvals: Sequence[Approved]) -> Hold | None:
    """Return a delivery's holds as one, with the reason of the last that still waits."""
    if not holds:
        return None
    shown = holds[-1]
    missing: set[Verdict] = set()
    for hold in holds:
        informed = [approval for approval in approvals if approval.saw(hold)]
        if lacking := _missing(hold.needs, informed):
            missing |= lacking
            shown = hold
    keys = tuple(dict.fromkeys(key for hold in holds for key in hold.keys))
    return Hold(shown.reason, shown.files, keys, frozenset(missing))
