"""The forge's rules for a night, its CI and reviewers, and what must hold there."""

from __future__ import annotations

import re
from collections import Counter
from random import Random

from attrs import define, field

from tests.nights.programs import BREAKS_CHECK, BREAKS_CI

#: Two workflows, whose jobs have one name. Only the first can fail.
WORKFLOWS = ("ci", "docs")
#: A pull request that does not change is read every twentieth poll, and a writer may be restarting.
STALE_S_MAX = 20 * 10 + 80
_REMARK = "Deploy this after the migration."


@define
class Forge:
    """
    Attributes:
        user: Whose token the commands have.
        red: How CI fails: `failure`, `timeout`, or `invalid` for a run without jobs.
        delay_s: How long CI may take to show up on a commit.
        merges: The title of each commit that the forge has put on the target.
    """

    night: object
    random: Random
    user: str
    red: str
    delay_s: float
    merges: dict = field(factory=dict)
    _tested: dict = field(factory=dict)
    _start_s: dict = field(factory=dict)
    _reviewed: set = field(factory=set)
    _remarked: set = field(factory=set)
    _dropped: set = field(factory=set)

    @classmethod
    def draw(cls, night):
        random, site, rules = Random(f"{night.seed} forge"), night.site, night.site.rules

        def chance(share):
            return random.random() < share

        rules.is_ruleset, rules.is_linear = chance(0.5), chance(0.3)
        rules.dismisses_stale, rules.needs_resolution = chance(0.3), chance(0.3)
        rules.checks = ("test",) * chance(0.4)
        rules.methods = random.choice((rules.methods, ("merge", "squash"), ("merge", "rebase")))
        site.has_async_merge, site.unknown_reads = chance(0.6), random.choice((1, 1, 3))
        rules.has_queue = chance(0.3) and night.options.merge and site.has_async_merge
        site.lacks = {"checks"} if chance(0.3) else set()
        # Without the Checks API, a time-out cannot be told from a cancellation.
        red = random.choice(("failure", "invalid", "failure" if site.lacks else "timeout"))
        forge = cls(night, random, random.choice(("bot", "owner")), red, random.choice((0, 0, 60)))
        site.on_merge = forge._on_merge
        night.stacks.furnish()
        return forge

    async def attend(self):
        night, site = self.night, self.night.site
        about = f"{self.user} lacks {sorted(site.lacks)}; async merge: {site.has_async_merge}"
        night.log("forge", f"{site.rules}; {about}; CI: {self.red}, {self.delay_s} s")
        self._start_s[site._tip("main")] = 0
        while True:
            self._run_ci(site._tip("main"))
            for number in site.pulls:
                if (pull := site._current(number))["state"] == "open":
                    self._attend(number, pull)
            if site.queue and self.random.random() < 0.5:
                self._run_queue(site.queue[0])
            await night.pause(2, 8)

    # -- CI -------------------------------------------------------------------------------------

    def _files(self, commit):
        return self.night.git(self.night.origin, "ls-tree", "--name-only", commit).split()

    def _run_ci(self, commit):
        """Advance CI on *commit* by one step."""
        night, actions, state = self.night, self.night.site.actions, self._tested.get(commit)
        now_s = night.clock.now()
        if now_s < self._start_s.setdefault(commit, now_s + self.random.uniform(0, self.delay_s)):
            return
        if state is None:
            self._tested[commit] = "pending"
            # A run that a newer one has superseded stays listed.
            if self.random.random() < 0.2:
                actions.report(actions.start(commit), "test", "cancelled")
            runs = [actions.start(commit, workflow) for workflow in WORKFLOWS]
            actions.report(runs[1], "test", "success")
        elif state == "pending" and self.random.random() < 0.4:
            is_red = any(name.startswith((BREAKS_CHECK, BREAKS_CI)) for name in self._files(commit))
            state = self._tested[commit] = self.red if is_red else "success"
            night.log("forge", f"CI on {commit[:7]}: {state}")
            if state == "invalid":
                actions.conclude(actions.latest(commit), "failure")
            else:
                actions.report(actions.latest(commit), "test", state, f"test: {state}")

    def _run_queue(self, number):
        site = self.night.site
        head = site.pulls[number]["head"]["sha"]
        is_unlucky = number not in self._dropped and self.random.random() < 0.3
        if site.objection(number, head):
            site.drop_from_queue(number)
        elif is_unlucky:
            self._dropped.add(number)
            site.drop_from_queue(number)
            self.night.log("forge", f"the queue drops #{number}")
        else:
            site.merge(number, "squash")

    # -- people ---------------------------------------------------------------------------------

    def _attend(self, number, pull):
        night, site, head = self.night, self.night.site, pull["head"]["sha"]
        if night.stacks.runs_ci(number):
            self._run_ci(head)
        if self.random.random() < 0.5 or night.clock.now() < night.stacks.morning_s:
            return
        if (state := (number, head, pull["base"]["ref"])) not in self._reviewed:
            self._reviewed.add(state)
            self._review(number, pull)
        elif number in site.unresolved:
            site.unresolved.discard(number)
        elif site.is_stacked(number):
            if self._is_ready(number):
                night.stacks.merge_down(number)
        elif self._is_ready(number) and not night.options.merge:
            self._merge(number, head)
        elif self._is_ready(number) and self._is_told(number, "removed from the merge queue"):
            site.enqueue(number)

    def _review(self, number, pull):
        night, site, title = self.night, self.night.site, pull["title"]
        task = next((task for task in night.tasks.values() if task.title == title), None)
        is_cold = f"warm-{title}" not in self._files(pull["head"]["sha"])
        objects = task and "displeases" in task.flaws and is_cold
        if objects or site.rules.approvals or site.reviews[number]:
            site.review("reviewer", number, *("changes", "Be warmer") if objects else ["approve"])
            night.log("person", f"{'objects to' if objects else 'approves'} #{number}")
        if number not in self._remarked:
            self._remarked.add(number)
            site.unresolved.add(number)
            site.edit_issue("reviewer", number, body=f"{_REMARK}\n\n{pull['body']}")

    def _is_green(self, number):
        return self._tested.get(self.night.site.pulls[number]["head"]["sha"]) == "success"

    def _is_disputed(self, number):
        return "CHANGES_REQUESTED" in self.night.site.verdicts(number)

    def _is_ready(self, number):
        return self._is_green(number) and not self._is_disputed(number)

    def _is_told(self, number, words):
        views = (*self.night.judge.shown.values(), *self.night.reverts.shown.values())
        waits = (view["wait"] for view in views if view["wait"])
        return any(re.search(f"#{number} .*{words}", wait["message"]) for wait in waits)

    def _merge(self, number, head):
        night, site = self.night, self.night.site
        objection = site.objection(number, head)
        if objection is None:
            site.merge(number, "squash" if night.options.squash else "merge")
            night.log("person", f"merges #{number}")
        elif objection.endswith("behind"):
            site._update_branch(number, {"expected_head_sha": head})
            night.log("person", f"updates #{number}")

    # -- invariants -----------------------------------------------------------------------------

    def _on_merge(self, number, commit):
        night, site = self.night, self.night.site
        self.merges[commit] = site.pulls[number]["title"]
        night.stacks.on_merge(number, commit)
        if not self._is_green(number):
            night.violate("a pull request is merged only after its CI has passed", number)
        if self._is_disputed(number):
            night.violate("no pull request is merged over a review", number)
        if unmet := site.unmet(number):
            night.violate("no token passes over a rule", f"#{number}: {unmet}")

    def suspicions(self, shown):
        """Yield the waits whose reason is not true now, and for how long they may lag."""
        yield from self.night.stacks.suspicions(shown)
        for task, view in shown.items():
            if (wait := view["wait"]) and wait["code"] == "pull_request":
                reason = wait["message"].partition(") ")[2]
                if not self._is_true(view["pull_request"]["number"], reason):
                    yield ("every wait has a true reason", f"{task} {reason}"), STALE_S_MAX

    def _is_true(self, number, reason):
        site = self.night.site
        if self.night.stacks.is_true(number, reason):
            return True
        if (pull := site._current(number))["state"] != "open":
            return False
        ci, state = self._tested.get(pull["head"]["sha"]), site.merge_state(number)
        reasons = {
            "waits for (the rest of )?CI|waits for test, which": ci in {None, "pending"},
            r"still fails|fails test, which fails on \S+ too": ci == self.red,
            "still conflicts": state == "dirty",
            "waits for a review": "APPROVED" not in site.verdicts(number),
            "waits for another review": self._is_disputed(number),
            "waits for a rule of main|cannot be merged yet": bool(site.unmet(number)),
            "waits to be merged": not self.night.options.merge,
            "waits for its turn|is being updated": state == "behind",
            "is being merged": number in site.queue,
            "was removed from the merge queue": number not in site.queue,
        }
        return any(holds and re.match(words, reason) for words, holds in reasons.items())

    def audit(self):
        night, pulls = self.night, self.night.site.pulls
        # One that went into a branch which was then left behind is replaced.
        counted = (pull for number, pull in pulls.items() if number != night.stacks.carried)
        branches = Counter(re.sub(r"\.stack", ".pr", pull["head"]["ref"]) for pull in counted)
        if max(branches.values(), default=0) > 1:
            night.violate("a task has one pull request", branches)
        for number in sorted(self._remarked):
            if pulls[number]["body"].count(_REMARK) != 1:
                night.violate("what a person adds to a description stays", number)
