"""Whole batches on a model of one Python loop: what its breaker costs, and what it saves."""

from __future__ import annotations

import heapq
import math
from collections import Counter
from itertools import count
from random import Random

import pytest

from mesh.runs.breaker import LOOP_PAUSE_S_MAX, Breaker, Others, Outlook
from mesh.runs.outcomes import Outcome, Report

RETRY_DELAYS_S = (1, 16, 81)
ERROR = Report(Outcome.TASK_FAILED, "APIError: the request has failed")


class Batch:
    """
    Runs tasks in their order, as a node offers them to a loop that has no other worker beside it.

    `fails(task, at_s)` says whether a run that begins then fails. Without a breaker, every failure
    uses an attempt.
    """

    def __init__(self, size, fails, *, jobs, run_s, has_breaker=True):
        self.fails, self.jobs, self.run_s, self.has_breaker = fails, jobs, run_s, has_breaker
        self.breaker = Breaker(pause_s_max=LOOP_PAUSE_S_MAX, probe_s_max=LOOP_PAUSE_S_MAX)
        self.ready_s = dict.fromkeys(range(size), 0.0)
        self.failures = Counter()
        self.now_s, self.running, self.failed, self.requests = 0.0, [], [], count()

    def run(self):
        job = self.new_job()
        while self.ready_s or self.running:
            while len(self.running) < self.jobs and self.breaker.admits(job, self.now_s):
                if (task := self.next_task()) is None:
                    break
                del self.ready_s[task]
                heapq.heappush(self.running, (self.now_s + self.run_s, task, job, self.now_s))
                job = self.new_job()
            self.now_s = min(self.running[0][0] if self.running else math.inf, self.now_s + 0.5)
            while self.running and self.running[0][0] <= self.now_s:
                self.end(*heapq.heappop(self.running)[1:])
        return self

    def new_job(self):
        return str(next(self.requests))

    def next_task(self):
        ready = [task for task, at_s in self.ready_s.items() if at_s <= self.now_s]
        if self.breaker.cause is None:
            return min(ready, default=None)
        resting = self.breaker.resting(self.now_s)
        ready = sorted(task for task in ready if str(task) not in resting)
        return ready[round(self.breaker.probe_place * (len(ready) - 1))] if ready else None

    def end(self, task, job, began_s):
        report = ERROR if self.fails(task, began_s) else Report(Outcome.DONE)
        failures = self.failures[task]
        if self.has_breaker:
            outlook = Outlook(Others.NONE, len(self.ready_s) + len(self.running) + 1)
            report = self.breaker.record(
                job, str(task), report, now_s=self.now_s, began_s=began_s, outlook=outlook
            )
        if report.outcome is Outcome.WORKER_FAILED:
            self.ready_s[task] = self.now_s
        elif report.outcome is Outcome.TASK_FAILED and failures == len(RETRY_DELAYS_S):
            self.failed.append(task)
        elif report.outcome is Outcome.TASK_FAILED:
            self.ready_s[task] = self.now_s + RETRY_DELAYS_S[failures]
            self.failures[task] += 1


def delay_s(size, bad, **loop):
    """Return how much later a batch with the *bad* inputs ends because of the breaker."""
    paused, plain = (
        Batch(size, lambda task, _: task in bad, has_breaker=it, **loop).run()
        for it in (True, False)
    )
    assert set(paused.failed) == set(plain.failed) == set(bad)
    return paused.now_s - plain.now_s


@pytest.mark.parametrize("after", [3, 200])
@pytest.mark.parametrize("run_s", [0.01, 2])
@pytest.mark.parametrize("jobs", [1, 20])
def test_500_bad_inputs_in_a_row_cost_at_most_a_minute(jobs, run_s, after):
    assert delay_s(550 + after, range(50, 550), jobs=jobs, run_s=run_s) <= 60


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("run_s", [0.01, 2])
@pytest.mark.parametrize("jobs", [1, 20])
def test_the_retries_of_scattered_bad_inputs_are_no_outage(jobs, run_s, seed):
    bad = set(Random(seed).sample(range(200), 50))
    assert delay_s(200, bad, jobs=jobs, run_s=run_s) <= 60


@pytest.mark.parametrize("jobs", [1, 20])
def test_a_backlog_outlasts_an_outage_of_five_minutes(jobs):
    paused, plain = (
        Batch(200, lambda _, at_s: 5 <= at_s < 305, jobs=jobs, run_s=1, has_breaker=it).run()
        for it in (True, False)
    )
    assert paused.failed == []
    assert len(plain.failed) > 20
