"""A night's stacked pull requests: how people and the forge treat them, and what must hold."""

from __future__ import annotations

import re
from itertools import pairwise
from random import Random

from attrs import evolve

from tests.nights.forge import STALE_S_MAX


class Stacks:
    """
    Most nights with `--pull-request --stack` have `--open-stacks`, and longer chains of tasks.

    Attributes:
        has_ci: CI also runs for pull requests that are not for the target.
        is_hasty: A person merges one pull request into the one below it.
        carried: The number of that pull request.
    """

    def __init__(self, night):
        self.night, options = night, night.options
        self.random = random = Random(f"{night.seed} stacks")
        self.is_drawn = random.random() < 0.8 and options.route == "forge" and options.stack
        self.deletion = random.choice(("forge", "git", "kept"))
        self.has_ci, self.is_hasty = random.random() < 0.7, random.random() < 0.4
        self.carried, self._untested, self._diffs = None, set(), {}
        # Nobody reviews before this, so that stacks can grow.
        self.morning_s = random.choice((0, 150, 400)) * self.is_drawn
        for at, (earlier, task) in enumerate(pairwise(list(night.planned)), 1):
            if self.is_drawn and not task.after and random.random() < 0.7:
                night.planned[at] = evolve(task, after=(earlier.title,))

    def command(self, arguments):
        is_wanted = self.is_drawn and "--checks" not in arguments
        return [arguments[0], *["--open-stacks"] * is_wanted, *arguments[1:]]

    def furnish(self):
        if self.is_drawn:
            self.night.site.deletion = self.deletion
            about = f"CI: {self.has_ci}, hasty: {self.is_hasty}, from {self.morning_s} s"
            self.night.log("forge", f"stacks: branches deleted by {self.deletion}, {about}")

    # -- the forge and its people ---------------------------------------------------------------

    def runs_ci(self, number):
        """A new base starts no run, so a commit that was passed over stays untested."""
        head = self.night.site.pulls[number]["head"]["sha"]
        if self.night.site.is_stacked(number) and not self.has_ci:
            self._untested.add(head)
        return head not in self._untested

    def merge_down(self, number):
        """Perhaps merge a stacked pull request that is green and undisputed."""
        night, site = self.night, self.night.site
        is_planned = any(task.title == site.pulls[number]["title"] for task in night.planned)
        is_due = self.is_hasty and self.carried is None and is_planned
        if is_due and site.merge_state(number) != "dirty":
            self.carried = number
            site.merge(number, self.random.choice(("merge", "squash")))
            night.log("person", f"merges #{number} into the one below")

    def is_carried(self, title):
        return self.carried is not None and self.night.site.pulls[self.carried]["title"] == title

    def carried_by(self, title):
        """Return the title of the pull request that a person has merged into that of *title*."""
        if self.carried is None:
            return None
        pulls = self.night.site.pulls
        heads = {pull["head"]["ref"] for pull in pulls.values() if pull["title"] == title}
        return pulls[self.carried]["title"] if pulls[self.carried]["base"]["ref"] in heads else None

    # -- invariants -----------------------------------------------------------------------------

    def on_merge(self, number, commit):
        night, title = self.night, self.night.site.pulls[number]["title"]
        if night.site.is_stacked(number):
            if number != self.carried:
                night.violate("a writer merges only into the target", number)
            return
        before = night.git(night.origin, "ls-tree", "--name-only", f"{commit}^").split()
        after = next((task.after for task in night.tasks.values() if task.title == title), ())
        if missing := [it for it in after if it not in before and not self.is_carried(it)]:
            night.violate("a stack merges from the bottom", f"#{number} before {missing}")

    def is_true(self, number, reason):
        """Return whether *reason* is one that only stacks have, and holds."""
        site = self.night.site
        if found := re.match(r"waits for #(\d+) to reach main", reason):
            return site._current(int(found[1]))["state"] == "open"
        if found := re.match(r"is done when (\S+) reaches main", reason):
            return number == self.carried and found[1] in self._open_branches()
        return False

    def _open_branches(self):
        pulls = map(self.night.site._current, self.night.site.pulls)
        return {pull["head"]["ref"] for pull in pulls if pull["state"] == "open"}

    def suspicions(self, shown):
        if not self.is_drawn:
            return
        by_title = {view["title"]: view for view in shown.values()}
        for task, view in shown.items():
            code, pull = view["wait"] and view["wait"]["code"], view["pull_request"]
            awaited = (by_title[title] for title in self.night.tasks[task].after)
            lower = [it for it in awaited if it["stage"] != "done"]
            is_on_line = len(lower) == 1 and self._is_settled(lower[0], shown)
            if code in {"queued", "prerequisite"} and is_on_line:
                yield ("a dependant gets its pull request at once", task), STALE_S_MAX
            if code == "pull_request" and pull["state"] == "open":
                foreign, lacking = self._compare(pull["number"], view["title"])
                if foreign:
                    yield ("a pull request shows only its own change", task), STALE_S_MAX
                if lacking and is_on_line:
                    yield ("a fix below travels upward", task), STALE_S_MAX

    def _is_settled(self, view, shown):
        """Whether a task and all below it wait in open pull requests."""
        pull, wait = view["pull_request"], view["wait"]
        if not (pull and pull["state"] == "open" and wait and wait["code"] == "pull_request"):
            return False
        return not pull["stacked_on"] or self._is_settled(shown[pull["stacked_on"]["id"]], shown)

    def _compare(self, number, title):
        """Return the other tasks' files in a pull request's diff, and the fixes that it lacks."""
        night, pull = self.night, self.night.site._current(number)
        ends = night.site._tip(pull["base"]["ref"]), pull["head"]["sha"]
        if pull["state"] != "open":
            return [], []
        if ends not in self._diffs:
            sides = (ends, ends[::-1])
            diffs = [night.git(night.origin, "diff", "--name-only", "...".join(it)) for it in sides]
            self._diffs[ends] = [re.findall(r"(?m)^(\w+-)?(t\d+)$", it) for it in diffs]
        own, below = self._diffs[ends]
        lower = next((task.after for task in night.tasks.values() if task.title == title), ())
        foreign = [name for _, name in own if name != title and not self.is_carried(name)]
        return foreign, [name for fix, name in below if fix and name in lower]

    def leftovers(self):
        site, shown = self.night.site, self.night.judge.shown
        done = {view["title"] for view in shown.values() if view["stage"] == "done"}
        for pull in site.pulls.values() if self.is_drawn else ():
            if pull["title"] in done and site._tip(pull["head"]["ref"]) == pull["head"]["sha"]:
                yield f"the branch of #{pull['number']}"
