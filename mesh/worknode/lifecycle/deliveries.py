"""
Deliveries: finished work that must be approved or merged before its task is completed.

Each verdict names the delivery that it judges, so an approval never carries over to another attempt
or commit. Verdicts are in the approval namespace, which only members with APPROVE can write.

A *hold* returns a delivery from `landing` to `review`: it asks for verdicts that have seen it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from crdt.cells import Dot
from crdt.classes import frozen
from mesh.worknode.delivery import ATTESTED, OVERRIDE, REVIEWED, Verdict
from mesh.worknode.lifecycle.facts import Fact, Kind
from mesh.worknode.stage import Stage
from mesh.worknode.text import Json

#: The key of an approval by a reviewer who was shown that the old tests fail.
TESTS_REASON: Final = "tests_reason"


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
        document: The stored submission: `attempt`, `by`, `commit`, `files` and `needs`.
        approvals: The last approving verdict of each name.
        missing_as_delivered: The approvals that it still needs, apart from those of a hold.
        target: Where it is to be merged, if anywhere.
    """

    fact: Fact
    document: Mapping[str, Json]
    approvals: Mapping[str, Fact]
    missing_as_delivered: frozenset[Verdict]
    target: Json
    hold: Hold | None

    @classmethod
    def of(cls, fact: Fact, about: Sequence[Fact], target: Json) -> Delivery:
        """Return the delivery that *fact* made, given the facts *about* it in order."""
        document, holds = fact.data["document"], [it for it in about if it.kind is Kind.HELD]
        given = [it for it in about if it.kind is Kind.REVIEWED and not it.data.get("rejects")]
        # Version 0.1.0 knows only validators, and writes no `needs`.
        needs = document["needs"] if isinstance(document.get("needs"), list) else [ATTESTED]
        if isinstance(target, dict) and "round" in target and not fact.is_legacy:
            # A machine that had missed a reopening may have written the target since.
            target = {**target, "round": fact.data.get("round", 0)}
        approvals = {str(it.data.get("name")): it for it in given}
        return cls(fact, document, approvals, _missing(needs, given), target, _hold(holds, given))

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
        reason = verdict and verdict.data.get(TESTS_REASON)
        return reason if isinstance(reason, str) else None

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


def _missing(needs: Sequence[Json], approvals: Iterable[Fact]) -> frozenset[Verdict]:
    given = [fact.data.get("name") for fact in approvals]
    names: tuple[Verdict, ...] = () if OVERRIDE in given else (ATTESTED, REVIEWED)
    return frozenset(name for name in names if name in needs and name not in given)


def _hold(holds: Sequence[Fact], approvals: Sequence[Fact]) -> Hold | None:
    if not holds:
        return None

    def texts(hold: Fact, key: str) -> tuple[str, ...]:
        return tuple(map(str, hold.data[key])) if isinstance(hold.data.get(key), list) else ()

    def lacks(hold: Fact) -> frozenset[Verdict]:
        return _missing(texts(hold, "needs"), (it for it in approvals if it.saw(hold)))

    shown = next(filter(lacks, reversed(holds)), holds[-1])
    keys = tuple(dict.fromkeys(key for hold in holds for key in texts(hold, "keys")))
    missing = frozenset(name for hold in holds for name in lacks(hold))
    return Hold(str(shown.data.get("reason")), texts(shown, "files"), keys, missing)
