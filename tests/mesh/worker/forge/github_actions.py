"""
The stand-in's workflow runs, their jobs, and the check runs that show them.

Sources, in GitHub's documentation unless they name a repository:

- REST, "Workflow runs" and "Workflow jobs": a rerun keeps its run's id and replaces its jobs.
- A new run for a commit has a new check suite, and the old check runs stay listed
  (lewagon/wait-on-check-action 156).
- An invalid workflow file gives a failed run without jobs (pytorch/pytorch 81808).
- "Workflow syntax", `timeout-minutes`: the job is cancelled. Only its annotation says why
  (paiml/aprender 3293).
- A job that billing has barred fails without a runner or a step, and only its annotation says why
  (qf-studio/pilot 4591).
- "Events that trigger workflows": a scheduled run belongs to the default branch's last commit, and
  a merge queue's to a commit on `gh-readonly-queue/BASE/pr-NUMBER-COMMIT`.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator

from attrs import define, field

_TIMED_OUT = "The job has exceeded the maximum execution time of 30m0s"
_PASSING = {"success", "skipped", "neutral"}


@define
class Actions:
    """
    Attributes:
        jobs: By run, and then by name.
        of_apps: The check runs of other apps, by commit.
    """

    ids: Iterator[int]
    now: Callable[[], str]
    runs: list = field(factory=list)
    jobs: dict = field(factory=dict)
    of_apps: dict = field(factory=dict)
    logs: dict = field(factory=dict)
    annotations: dict = field(factory=dict)

    def start(self, commit, workflow="ci", event="pull_request", branch=None):
        """Start a run, which has no jobs yet."""
        run = {
            "id": next(self.ids),
            "name": workflow,
            "workflow_id": zlib.crc32(workflow.encode()),
            "path": f".github/workflows/{workflow}.yml",
            "event": event,
            "head_sha": commit,
            "head_branch": branch,
            "html_url": "",
            **dict.fromkeys(("created_at", "run_started_at"), self.now()),
        }
        self.runs.append(run)
        self.jobs[run["id"]] = {}
        self.conclude(run, "pending")
        return run

    def latest(self, commit, workflow="ci"):
        runs = (
            it for it in reversed(self.runs) if (it["head_sha"], it["name"]) == (commit, workflow)
        )
        return next(runs, None)

    def conclude(self, run, state):
        run |= _progress(state) | {"updated_at": self.now()}

    def report(self, run, name, state, log=""):
        """Give a job a result: a conclusion, `pending` or `timeout`. Its run follows."""
        job = self._job(name, "cancelled" if state == "timeout" else state)
        self.jobs[run["id"]][name], self.logs[job["id"]] = job, log.encode()
        self.annotations[job["id"]] = [{"message": _TIMED_OUT}] * (state == "timeout")
        results = {job["conclusion"] or "pending" for job in self.jobs[run["id"]].values()}
        order = ("pending", "failure", "cancelled", "success", "skipped")
        self.conclude(run, next(result for result in order if result in results))

    def refuse(self, run, name, reason):
        """Fail a job without starting it."""
        self.report(run, name, "failure")
        job = self.jobs[run["id"]][name]
        job |= {"steps": [], "runner_id": 0}
        self.annotations[job["id"]] = [{"message": reason}]

    def report_as_app(self, commit, name, state):
        self.of_apps.setdefault(commit, []).append(self._job(name, state))

    def _job(self, name, state):
        job = {"id": next(self.ids), "name": name, "html_url": None, "started_at": self.now()}
        return job | _progress(state) | {"completed_at": None if state == "pending" else self.now()}

    def check_runs(self, commit):
        runs = (run for run in self.runs if run["head_sha"] == commit)
        own = [(job, "github-actions") for run in runs for job in self.jobs[run["id"]].values()]
        output = dict.fromkeys(("title", "summary", "text"))
        return [
            {key: job[key] for key in job if key not in {"steps", "runner_id"}}
            | {"app": {"slug": app, "owner": {"login": "github"}}, "output": output}
            for job, app in (*own, *((job, "other") for job in self.of_apps.get(commit, ())))
        ]

    def have_passed(self, commit):
        """Return whether the newest check run of each name has passed, which is what rules see."""
        ordered = sorted(self.check_runs(commit), key=lambda it: it["id"])
        return {it["name"]: it["conclusion"] in _PASSING for it in ordered}


def _progress(state):
    if state == "pending":
        return {"status": "in_progress", "conclusion": None}
    return {"status": "completed", "conclusion": state}
