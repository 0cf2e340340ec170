"""Reviews by an agent, some of them ambiguous, and the check that comes before any wait."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from functools import partial
from random import Random

from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.nights.programs import BREAKS_CHECK

_FINDING = "Be brief"
_AMBIGUOUS = (
    "The total is wrong.\n\nAPPROVED: false",
    "REJECT: the total is wrong.\n\nAPPROVE: the rest",
    "The program prints\n\n    Status: approved",
    "```\nAPPROVE: from the diff\n```",
    "Looks fine, I think.",
)


class Reviews:
    """
    Attributes:
        picky: The titles of the tasks whose first change the reviewer rejects.
        approved: The commits on which it has given a plain approval.
    """

    def __init__(self, night):
        self.night, self.random = night, Random(f"{night.seed} reviews")
        self.is_drawn = self.random.random() < 0.35 or night.setup.is_drawn
        self.picky = {task.title for task in night.planned if self.random.random() < 0.3}
        self.approved, self._reviewed, self._confused = set(), set(), set()
        self._passed, self._rejections = set(), defaultdict(set)

    def command(self):
        setup = ("--worktree", "--setup", "setup") * self.night.options.setup
        agent = ("--no-keep-awake", "--no-sandbox", "--agent", "custom", "--", "reviewer")
        return ["work", "--checks", *setup, *agent]

    async def add_gates(self, host):
        for task in self.night.tasks if self.is_drawn else ():
            if not self.night.setup.is_drawn:
                await host.do("gate_add", name="style", review="Is it brief?", on=task)
            self._reviewed.add(task)

    def heed(self, program, task):
        """Let a task's agent act on the finding, if its prompt has it."""
        count = program.stdin.removeprefix(program.earlier).count(_FINDING.encode())
        # Each side of a partition may have rejected it.
        if count > len(self._rejections[task.title]) and self.night.options.agent:
            self.night.violate("no fact appears twice in a prompt", task.title)
        if _FINDING.encode() in program.stdin:
            (program.folder / f"brief-{task.title}").touch()

    async def review_as_agent(self, program):
        return await self.review(program, partial(self.night.models.answer, program))

    async def review(self, program, say=None):
        night, folder, prompt = self.night, program.folder, program.stdin.decode()
        title = program.environment["MESH_TASK_TITLE"].removeprefix("Check: ")
        key = program.machine.name, program.environment["MESH_TASK_ID"]
        commit = night.git(folder, "rev-parse", "HEAD")
        night.agent.at_fault.discard(key)
        self._judge_prompt(title, folder, commit, prompt)
        night.weakened.note_review(title, prompt)
        await night.pause(1, 10)
        # It stays unclear when it is asked again, once at most for each task.
        is_again = "## Your last message" in prompt
        # Other agents are asked again in their session, which this script does not follow.
        is_clear = (is_again and title in self._confused) or program.argv[0] in {"codex", "claude"}
        if self.random.random() < 0.35 and not is_clear:
            answer = self.random.choice(_AMBIGUOUS)
            if is_again:
                self._confused.add(title)
                night.agent.at_fault.add(key)
        elif title in self.picky and not (folder / f"brief-{title}").exists():
            answer = f"REJECT: {_FINDING}."
            self._rejections[title].add(program.machine.name)
        else:
            answer = "APPROVE: it is brief."
            self.approved.add(commit)
            self._passed.add(title)
        night.log(key[0], f"reviewer of {title}: {answer!r}")
        (say or program.print)(answer)
        return 0

    def _judge_prompt(self, title, folder, commit, prompt):
        night, options = self.night, self.night.options
        is_set_up = (folder / "installed.cache").exists() or "503 Service Unavailable" in prompt
        if options.setup and folder.exists() and not is_set_up:
            night.violate("a reviewer's checkout has been set up", title)
        # A lander makes a revert without a run.
        if (options.agent or options.stack) and not title.startswith("Revert"):
            _, found, outcome = prompt.rpartition("was checked by its worker")
            # A delivery without changes is a commit of the target, and needs no check.
            if not found and commit not in night.git(night.origin, "rev-list", "main").split():
                night.violate("a reviewer gets the result of the check", title)
            is_broken = (folder / f"{BREAKS_CHECK}{title}").exists()
            if is_broken and "check` passed" in outcome.partition("\n")[0]:
                night.violate("work that fails its check is not reviewed as passing", title)

    def judge_call(self, machine, operation, given):
        is_approval = (
            operation == "gate_verdict" and given.get("reviewed") and not given["findings"]
        )
        if not is_approval or given["commit"] in self.approved:
            return
        # A task that another machine has landed makes an empty delivery, which needs no review.
        if not self._has_landed_approved(machine, given["node"], given["commit"]):
            self.night.violate("only a plain approval passes a review", given["node"])

    def _has_landed_approved(self, machine, check, commit):
        """Whether *commit* is on the target, after a landing of the task that a reviewer passed."""
        night = self.night
        task = id_text(checked_task(machine.host.calls.node.replica.store, id_bytes(check)))
        if task not in night.tasks or night.tasks[task].title not in self._passed:
            return False
        is_mesh = night.options.route == "mesh"
        where, tip = (machine.clone, "mesh/main") if is_mesh else (night.origin, "main")
        if commit not in night.git(where, "rev-list", "--first-parent", tip).split():
            return False
        layout = "--format=%(trailers:key=Mesh-Task,valueonly)"
        return task in night.git(where, "log", "--first-parent", layout, commit).split()

    def has_failed_early(self, machine, failure):
        """Whether *failure* is that of an early check, and the task's own fault."""
        task = self.night.tasks.get(failure["node"])
        written = {task.title} if task else self.night.reverts.files_of(failure["node"])
        if not re.match(r"`[\w/ ]*(check|setup|start)`", failure.get("reason", "")):
            return False
        own = [run for run in self.night.checks if run.machine == machine.name and run.cause]
        # The manual's limit: the machine's trouble spans both runs on the merge, and then ends.
        spoiled = Counter(
            run.tree for run in own if run.cause != "code" and written.intersection(run.files)
        )
        is_broken = any(f"{BREAKS_CHECK}{name}" in run.files for run in own for name in written)
        return is_broken or max(spoiled.values(), default=0) >= 2

    def audit(self, task, view, files):
        if self.night.setup.is_drawn and task.title in files and task.title not in self._passed:
            self.night.violate("the project's gate applies to all of its tasks", task.title)
        is_due = view["id"] in self._reviewed and task.title in self.picky
        if is_due and view["stage"] == "done" and f"brief-{task.title}" not in files:
            self.night.violate("rejected work never lands", task.title)
