"""
Over seeded histories, the target gains exactly what was reviewed and checked.

A history mixes retries, takeovers, kills, cancellations and force pushes with agents that merge,
rebase, stash or push, in repositories with odd attributes. Every line that anyone writes is unique,
so a change is compared as the lines that it adds and removes.
"""

from __future__ import annotations

import re
import shutil
from collections import Counter
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.git.attempts.checkout import GitCheckout
from mesh.worker.protocols import Abort
from mesh.worker.shell import Shell
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.origins import files_on, push
from tests.mesh.worker.git.projects import Nodes, Worker, clone, make_origin, running_nodes, sh
from tests.tiers import Campaign, tiered

pytestmark = pytest.mark.integration

TASKS, STEPS, ROUNDS_MAX = 4, 22, 30
ATTRIBUTES = ["foo", "-diff", "binary", "merge=union", "text eol=crlf", "conflict-marker-size=20"]
USERS_WORK = """
    git checkout -qb private; echo private > private; git add private; git commit -qm private
    echo staged > staged; git add staged; echo unstaged >> private; echo untracked > untracked
"""
USERS_STATE = """
    git symbolic-ref HEAD; git for-each-ref refs/heads | grep -v 'refs/heads/.*mesh/'
    git ls-files -s; git stash list; ls -A -I .worktrees; cat private staged untracked shared
"""
#: Keeps both sides of a text conflict, and the agent's own side of a binary one.
RESOLVE = """
    for file in $(git diff --name-only --diff-filter=U) $MESH_TASK_CONFLICTS; do
        if [ -e $file ]; then sed -i -E '/^(<{7}|={7}|>{7})/d' $file; fi
        git add -A -- $file || true
    done
"""
#: What remains of the names of the files that a task writes, without its id and a number.
OWN = {"", "shared", ".gitignore"}
COMMIT = "git add -A; git commit -q --allow-empty -m step"
Lines = Counter[tuple[str, str]]


def lines_of(patch: str) -> Lines:
    """Return how often a patch adds each line to each file; removals are negative."""
    lines: Lines = Counter()
    for part in re.split(r"^diff --git a/", patch, flags=re.MULTILINE)[1:]:
        for sign, line in re.findall(r"^([-+])(?![-+]{2} )(.*?)\r?$", part, re.MULTILINE):
            lines[part.split()[0], line] += 1 if sign == "+" else -1
    return Counter({line: times for line, times in lines.items() if times})


class History:
    def __init__(self, seed: int, worker: Workers, origin: Path, nodes: Nodes) -> None:
        self.random, self.origin, self.person = Random(seed), origin, nodes.client()
        self.numbers, self.checked = count(), origin.parent / "checked"
        choose = self.random.choice
        push(origin, f"echo 'shared {choose(ATTRIBUTES)}' > .gitattributes")
        check = f"git rev-parse 'HEAD^{{tree}}' >> {self.checked}"
        options = {"squash": choose([False, True]), "stack": choose([False, True, True])}
        self.members = [worker(name, branch="main", check=check, **options) for name in "ab"]
        for member in self.members:
            sh(member.clone, USERS_WORK)
        self.users = [sh(member.clone, USERS_STATE) for member in self.members]
        #: Commits that the target must never have, and those that the person may yet remove.
        self.banned = [sh(member.clone, "git rev-parse private") for member in self.members]
        self.removable: list[str] = []
        self.person.call("gate_add", {"name": "eyes", "human": True})
        self.tasks: list[str] = []
        for number in range(TASKS):
            after = self.random.sample(self.tasks, min(number, choose([0, 1, 1, 2])))
            fields = [["max_retries", 99], *[["branch", "private"]] * (number == 1)]
            self.tasks.append(self.person.new(f"Task {number}", after=after, set=fields))
        self.reviewed: dict[str, Lines] = {}
        self.landed: list[str] = []
        #: The lines that agents have pushed to the target themselves.
        self.pushed: set[tuple[str, str]] = set()

    def tip(self) -> str:
        return sh(self.origin, "git rev-parse main")

    def gain(self, before: str, after: str) -> Lines:
        return lines_of(sh(self.origin, f"git diff --text --no-renames {before} {after}"))

    def in_stage(self, *stages: str) -> list[str]:
        return [task for task in self.tasks if self.person.stage(task) in stages]

    # -- what people do -------------------------------------------------------------------------

    def push(self) -> None:
        name = f"person-{next(self.numbers)}"
        is_shared = self.random.random() < 0.3
        push(self.origin, f"echo {name} >> {'shared' if is_shared else name}")
        self.removable += [] if is_shared else [self.tip()]

    def force_push(self) -> None:
        if self.tip() in self.removable:
            self.banned.append(self.tip())
            sh(self.origin, "git update-ref refs/heads/main main~1")

    def cancel(self) -> None:
        for task in self.in_stage("landing")[: self.random.random() < 0.5]:
            self.person.call("update", {"node": task, "set": [["status", "cancelled"]]})

    def review(self, *, is_calm: bool = False) -> None:
        for task in self.in_stage("review"):
            shown = self.person.call("diff", {"node": task})
            patch = shown["patch"] or ""
            if "Binary files" in patch:
                # The patch obeys the attributes, so read the text where it was made.
                difference = f"git diff --text {shown['base']} {shown['commit']} || true"
                patch = max((sh(member.clone, difference) for member in self.members), key=len)
            if is_calm or self.random.random() < 0.8:
                self.reviewed[task] = lines_of(patch)
                self.person.call("review", {"node": task, "approve": True})
            else:
                self.person.call("review", {"node": task, "reject": "again"})

    # -- what workers do ------------------------------------------------------------------------

    def work(self, *, is_calm: bool = False) -> None:
        member = self.random.choice(self.members)
        # By id, since a failed task backs off. Only `ready` hands out tasks to stack.
        free = [t for t in self.in_stage("ready", "waiting") if self._is_free(t)]
        offer = free or member.client.call("ready", {"claim": True, **member.workspace.task_filter})
        if not offer:
            return
        task = self.random.choice(free) if free else offer["id"]
        try:
            checkout = member.begin(task)
        except Abort as abort:
            if abort.report.outcome is not Outcome.DEFERRED:
                raise
            member.client.call("release", {"node": task})
            return
        if is_calm or self.random.random() < 0.8:
            sh(checkout.folder, RESOLVE, **checkout.environment)
            for _ in range(0 if is_calm else self.random.randrange(4)):
                self._act(checkout)
        self._write(checkout)
        self._end(member, checkout, "done" if is_calm else self.random.choice(ENDINGS))

    def _is_free(self, task: str) -> bool:
        explained = self.person.call("ready", {"explain": True})
        return any(e["id"] == task and e["reason"] in {None, "deferred"} for e in explained)

    def _write(self, checkout: GitCheckout) -> None:
        name = f"{checkout.assignment.task['id']}-{next(self.numbers)}"
        sh(checkout.folder, f"echo {name} >> {self.random.choice([name, name, 'shared'])}")

    def _act(self, checkout: GitCheckout) -> None:
        self._write(checkout)
        self.random.choice([self.push, self.push, self.force_push])()
        action = self.random.choice(["merge", "merge", "rebase", "stash", "push", "private"])
        line = f"x-{next(self.numbers)}"
        script = {
            "merge": f"{COMMIT}; git pull -q --no-rebase --no-edit origin main || true; {RESOLVE}",
            "rebase": f"{COMMIT}; git pull -q --rebase origin main || git rebase --abort",
            "stash": f"{COMMIT}; echo {line} >> .gitignore; git stash -q; git stash pop -q",
            "push": f"{COMMIT}; git push -q origin HEAD:main || true",
            "private": f"{COMMIT}; git merge -q --no-edit private",
        }[action]
        before = self.tip()
        if action == "push":
            # An agent that pushes other people's commits is beyond any lander.
            foreign = sh(checkout.folder, "git log --format=%s HEAD -- private")
            if foreign or checkout.start.bases != (before,) or self._has_banned(checkout.folder):
                return
        sh(checkout.folder, script, **checkout.environment)
        self.pushed.update(self.gain(before, self.tip()))

    def _has_banned(self, folder: Path, tip: str = "HEAD") -> bool:
        return not set(self.banned).isdisjoint(sh(folder, f"git rev-list {tip}").split())

    def _end(self, member: Worker, checkout: GitCheckout, ending: str) -> None:
        if ending in {"done", "failed"}:
            member.end(checkout, Outcome.DONE if ending == "done" else Outcome.TASK_FAILED)
            return
        if ending == "killed after a checkpoint":
            checkout.checkpoint()
        checkout.resources.close()
        member.client.call("release", {"node": checkout.assignment.task["id"]})

    def land(self) -> None:
        member, before = self.random.choice(self.members), self.tip()
        member.landing.step(member.client)
        for commit in sh(self.origin, f"git rev-list --first-parent {before}..main").split():
            message = sh(self.origin, f"git log -1 --format=%B {commit}")
            (task,) = re.findall(r"^Mesh-Task: (\w+)$", message, re.MULTILINE)
            assert task not in self.landed and self.person.stage(task) == "done"
            self.landed.append(task)
            expected = {k: n for k, n in self.reviewed[task].items() if k not in self.pushed}
            gained = {
                k: n for k, n in self.gain(f"{commit}~", commit).items() if k not in self.pushed
            }
            assert gained == expected
            assert {file.removeprefix(task).rstrip("-0123456789") for file, _ in gained} <= OWN
            assert sh(self.origin, f"git rev-parse {commit}^{{tree}}") in self.checked.read_text()

    # -- the history ----------------------------------------------------------------------------

    def run(self) -> None:
        steps = [self.work] * 5 + [self.review] * 3 + [self.land] * 2
        for _ in range(STEPS):
            self.random.choice([*steps, self.push, self.force_push, self.cancel])()
        for _ in range(ROUNDS_MAX):
            if len(self.in_stage("done", "cancelled")) == TASKS:
                break
            self.work(is_calm=True)
            self.review(is_calm=True)
            self.land()
        assert len(self.in_stage("done", "cancelled")) == TASKS
        self._check_the_end()

    def _check_the_end(self) -> None:
        assert not self._has_banned(self.origin, "main")
        assert sh(self.origin, "git log --all --format=%s -- private staged untracked") == ""
        assert not re.search("^(<{7}|>{7})", sh(self.origin, "git show main:shared"), re.MULTILINE)
        files = files_on(self.origin)
        for task in self.in_stage("done"):
            assert {file for file, _ in self.reviewed[task]} - {"shared", ".gitignore"} <= files
        assert [sh(member.clone, USERS_STATE) for member in self.members] == self.users


ENDINGS = ["done"] * 5 + ["failed", "killed", "killed after a checkpoint"]


def run_history(seed: int, folder: Path) -> None:
    folder.mkdir()
    origin = make_origin(folder)
    with running_nodes(folder / "homes") as nodes, closing(Shell(60)) as shell:

        def worker(name: str, **options: object) -> Worker:
            return Worker.of(nodes.client(name), clone(origin, name), shell, **options)

        History(seed, worker, origin, nodes).run()
    shutil.rmtree(folder)


@pytest.mark.parametrize("seed", tiered(range(3), quick=0, full=2))
def test_the_target_gains_what_was_reviewed_and_checked(tmp_path: Path, seed: int) -> None:
    run_history(seed, tmp_path / "history")


@pytest.mark.slow
def test_further_histories(tmp_path: Path, campaign: Campaign) -> None:
    for seed in campaign():
        run_history(seed, tmp_path / f"seed-{seed}")
