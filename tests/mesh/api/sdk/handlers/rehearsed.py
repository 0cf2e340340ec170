"""Runs a generated handler through `mesh.testing.rehearsals`, which stops it at each point."""

from attrs import evolve

from mesh.testing import RehearsalFailed, rehearsals
from tests.mesh.api.sdk.handlers.agent import Ledger, Run, finish
from tests.mesh.api.sdk.handlers.trial import Ending


def rehearsed_endings(case, worker):
    """Yield how the task of *case* ends in each rehearsal. The case's own cuts are left out."""
    ledgers = []

    def begin(task):
        return Run(ledgers[-1], task, is_plain=worker.is_plain, pause=None).handle()

    async def awaiting(task):
        return await begin(task)

    def plain(task):
        return finish(begin(task))

    def answer(text):
        ledger = ledgers[-1]
        ledger.yeses[ledger.runs[-1].asked[text]] += 1
        return "yes"

    for rehearsal in rehearsals(plain if worker.is_plain else awaiting, answer=answer):
        ledgers.append(Ledger(evolve(case, cuts=())))
        ending = Ending(ledgers[-1], end="done", reason="", result=None, flags=[], was_apart=False)
        try:
            ending.result = rehearsal.run()
        except RehearsalFailed as failure:
            ending.reason = failure.reason
            if failure.outcome == "flagged":
                ending.flags = [failure.reason.partition(":")[0]]
            else:
                ending.end = "refused" if failure.outcome == "failed" else "stuck"
        ending.ledger.trace.append(str(rehearsal))
        yield ending
