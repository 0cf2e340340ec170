"""
Reading CI on GitHub: the newest run of each workflow, and the check runs of other apps.

Check runs alone would not do. A fine-grained token cannot read them, a run that has no job yet or
cannot start has none, and those of a superseded run stay listed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from attrs import define, evolve, frozen

from mesh.worker.forge.protocol import ForgeRefused, Job, Result, TokenRefused
from mesh.worker.forge.rest import Rest, seconds, text, unless

_CONCLUSIONS: Final[dict[str | None, Result]] = {
    "success": Result.PASSED,
    "neutral": Result.PASSED,
    "skipped": Result.PASSED,
    "failure": Result.FAILED,
    "timed_out": Result.FAILED,
    "startup_failure": Result.FAILED,
    None: Result.PENDING,
}
#: Runs for other events, such as a schedule, are filed under the default branch's tip by chance.
_EVENTS: Final = ("push", "pull_request", "merge_group", "workflow_dispatch", "dynamic")
_TIMED_OUT: Final = "exceeded the maximum execution time"
_NOT_STARTED: Final = re.compile(r"job was not (started|acquired)|spending limit", re.IGNORECASE)
#: A run and the event that caused it get their times from different services. A guess.
_SLACK_S: Final = 60.0


@frozen(kw_only=True)
class _Run:
    """A workflow run. *whole* is its own result, as if it were one job."""

    id: int
    event: str
    branch: str
    commit: str
    started_s: float
    is_skipped: bool
    whole: Job


@define
class Checks:
    """The CI of one repository. *are_hidden*: the token was refused the check runs of apps."""

    api: Rest
    are_hidden: bool = False

    def verify(self) -> None:
        api = self.api
        try:
            with unless(404):
                api.http.get(api.path("/actions/runs", per_page="1"), len)
        except ForgeRefused as error:
            if error.status != 403:
                raise
            raise TokenRefused(error.message, hint="let the token read actions") from None

    def jobs(self, commit: str) -> list[Job]:
        api = self.api
        runs = list[_Run]()
        with unless(404):  # An Enterprise server may have no Actions.
            path = api.listing("/actions/runs", head_sha=commit)
            runs = api.http.pages(path, _run, "workflow_runs")
        # A run in which everything was skipped, as after a new label, has tested nothing.
        runs.sort(key=lambda run: (not run.is_skipped, run.started_s, run.id))
        newest = {(it.whole.workflow, it.event): it for it in runs if it.event.startswith(_EVENTS)}
        jobs = [job for run in newest.values() for job in self._of_run(run)]
        return [*jobs, *self._of_apps(commit)]

    def failed_in_queue(self, number: int, since_s: float) -> list[Job]:
        """Return the jobs that failed when the merge queue last tested a pull request."""
        path = self.api.listing("/actions/runs", event="merge_group")
        latest = list[_Run]()
        with unless(404):
            latest = self.api.http.get(path, lambda page: list(map(_run, page["workflow_runs"])))
        own = [
            run
            for run in latest
            if f"/pr-{number}-" in run.branch and run.started_s >= since_s - _SLACK_S
        ]
        jobs = self.jobs(max(own, key=lambda run: run.id).commit) if own else ()
        return [
            evolve(job, summary=f"It failed in the merge queue. {job.summary}".strip())
            for job in jobs
            if job.result is Result.FAILED
        ]

    def _of_run(self, run: _Run) -> Iterator[Job]:
        whole = run.whole
        results = set[Result]()
        path = self.api.listing(f"/actions/runs/{run.id}/jobs")
        is_barred = False
        for listed, is_unstarted in self.api.http.pages(path, _listed_job, "jobs"):
            job = evolve(listed, workflow=whole.workflow)
            if whole.result is Result.PASSED:
                job = evolve(job, result=Result.PASSED)  # The workflow allows this one to fail.
            elif job.result is Result.STOPPED and (why := self._time_out(job)):
                job = evolve(job, result=Result.FAILED, summary=why)
            elif job.result is Result.FAILED and is_unstarted and (why := self._obstacle(job)):
                job = evolve(job, result=Result.STOPPED, obstacle=why)
                is_barred = True
            results.add(job.result)
            yield job
        # Jobs are created only once those that they need have ended.
        is_explained = whole.result is not Result.PENDING and (
            Result.FAILED in results or is_barred
        )
        if whole.result not in results and not is_explained:
            yield whole

    def _time_out(self, job: Job) -> str | None:
        """Return the annotation that alone tells a time-out from a cancellation."""
        return next((it for it in self._annotations(job) or () if _TIMED_OUT in it), None)

    def _obstacle(self, job: Job) -> str | None:
        """Return why a job has failed without a step, unless its workflow is the cause."""
        if (messages := self._annotations(job)) is None:
            return "GitHub gave it no runner, as when a bill is unpaid; its page has the reason"
        return next(filter(_NOT_STARTED.search, messages), None)

    def _annotations(self, job: Job) -> list[str] | None:
        """None if the token cannot read them, as no fine-grained one can."""
        with unless(403, 404):
            path = self.api.listing(f"/check-runs/{job.handle}/annotations")
            return self.api.http.pages(path, lambda it: text(it["message"]))
        return None

    def _of_apps(self, commit: str) -> list[Job]:
        if not self.are_hidden:
            with unless(403):
                path = self.api.listing(f"/commits/{commit}/check-runs")
                listed = self.api.http.pages(path, _check_run, "check_runs")
                ordered = (job for _, job in sorted(listed, key=lambda pair: pair[0]))
                return list({(job.workflow, job.name): job for job in ordered}.values())
            # Each refusal would count against the rate limit.
            self.are_hidden = True
        return []


def _result(found: Any) -> Result:
    if found.get("status") in {"waiting", "action_required"}:
        return Result.STOPPED
    return _CONCLUSIONS.get(found["conclusion"], Result.STOPPED)


def _run(found: Any) -> _Run:
    path = text(found.get("path"))
    result = _result(found)
    whole = Job(
        name=text(found.get("name")) or path,
        workflow=text(found.get("workflow_id")) or path,
        result=result,
        summary=f"No job failed, so {path} may be invalid." if result is Result.FAILED else "",
        url=text(found["html_url"]),
        updated_s=seconds(found.get("updated_at")),
    )
    return _Run(
        id=int(found["id"]),
        event=text(found["event"]),
        branch=text(found.get("head_branch")),
        commit=text(found["head_sha"]),
        started_s=seconds(found.get("run_started_at") or found.get("created_at")),
        is_skipped=found["conclusion"] == "skipped",
        whole=whole,
    )


def _job(found: Any) -> Job:
    return Job(
        name=text(found["name"]),
        result=_result(found),
        url=text(found["html_url"]),
        updated_s=seconds(found["completed_at"] or found["started_at"]),
        handle=str(int(found["id"])),
    )


def _listed_job(found: Any) -> tuple[Job, bool]:
    """Return a workflow's job, and whether it has had neither a runner nor a step."""
    return _job(found), found.get("steps") == [] and not found.get("runner_id")


def _check_run(found: Any) -> tuple[int, Job] | None:
    if (app := text((found["app"] or {}).get("slug"))) == "github-actions":
        return None
    output = (text(found["output"][key]) for key in ("title", "summary", "text"))
    summary = "\n".join(filter(None, output))
    return int(found["id"]), evolve(_job(found), workflow=app, summary=summary, handle=None)
