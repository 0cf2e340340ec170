"""
Checking a target again just before an agent starts on its repair.

A lander cannot tell an outage from a broken commit while the outage lasts, and the repair's agent
often starts only once the outage is over.
"""

from __future__ import annotations

from typing import Final

from mesh.core.errors import Unavailable
from mesh.worker.landing.target import CheckCannotRun, TargetJudge
from mesh.worker.shell import ShellResult

#: How many of the target's commits are searched for one that has passed in this clone.
_SEARCHED_MAX: Final = 100


def require_broken(judge: TargetJudge) -> None:
    """Raise Unavailable unless the target fails through its own fault. A pass is recorded."""
    remote = judge.target.remote
    tip = remote.fetch(judge.client)
    try:
        run = judge.judge(tip)
    except CheckCannotRun as error:
        raise Unavailable(error.message, hint=error.hint) from error
    if run.is_setup or run.may_be_outage:
        if _is_outage(judge, tip, run):
            raise Unavailable(
                f"{run.name} {run.ending}, which may be an outage, so no repair starts",
                hint=f"if {remote.branch} is at fault, push a fix",
            )
        # The outage may have ended just now, so check the tip again.
        run = judge.merger.run_check(tip)
    if not run.has_failed:
        judge.record(tip, None)
        raise Unavailable(f"{remote.branch} passes the check again, and needs no repair")


def _is_outage(judge: TargetJudge, tip: str, run: ShellResult) -> bool:
    """Whether the step of *run* now fails on the target's last commit that has passed here."""
    merger = judge.merger
    listing = ("rev-list", "--first-parent", f"--max-count={_SEARCHED_MAX}", tip)
    commits = judge.target.remote.repository.git(*listing).split()
    sound = next((commit for commit in commits if merger.outcomes(commit).has_passed), None)
    if run.is_setup:
        return sound is None or merger.prepare(sound) is not None
    return sound is not None and merger.run_check(sound).may_be_outage
