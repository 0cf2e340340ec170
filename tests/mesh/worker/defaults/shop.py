"""A clone that the real `mesh setup` has prepared: linked, gated, judged and confined."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.sandbox.site import Site
from tests.waiting import wait_until

PUSH = "git add -A; git commit -qm change; git push -q"
WAIT_S_MAX = 240
#: A test's script may replace these functions. `once NAME` succeeds the first time.
_AGENT = """
BOX={box}; PROMPT=$(cat); TITLE=$MESH_TASK_TITLE; ID=$MESH_TASK_ID
once() {{ mkdir "$BOX/once-$1" 2>/dev/null; }}
work() {{ echo "$TITLE" >> "$TITLE"; echo 'DONE: written'; }}
review() {{ echo 'APPROVE: fine'; }}
judge() {{ echo 'MET: it is there'; }}
{script}
case $PROMPT in
  "You are reviewing"*) ROLE=review;; "You are judging"*) ROLE=judge;;
  "You are planning"*) ROLE=plan;; *) ROLE=work;;
esac
echo "$ROLE $TITLE" >> $BOX/runs; printf '%s\\n' "$PROMPT" >> $BOX/$ROLE.prompts
$ROLE
"""


def proposing(*titles):
    """Return a command that prints a breakdown, in which each subtask has the file of its name."""
    subtasks = [{"title": it, "acceptance_criteria": "It exists", "files": [it]} for it in titles]
    return f"printf '%s\\n' 'Assumed: one file each' '' '```json' '{json.dumps(subtasks)}' '```'"


@dataclass
class Shop:
    """One machine and its clone. The agent and the test meet in `box`."""

    site: Site
    machine: Machine
    clone: Path

    @classmethod
    def at(cls, site):
        """The check fails while a file named `bad` exists."""
        shop = cls(site, site.machine, site.clone)
        shop.box.mkdir()
        site.resources.callback(site.machine.end)
        site.sh(rf"printf 'test:\n\ttest ! -e bad\n' > Makefile; {PUSH}")
        return shop

    @property
    def box(self):
        return self.site.folder / "box"

    def set_up(self, *options, agent=None, file=None):
        """Run `mesh setup --yes`. *agent* is bash, and *file* has lines for the project file."""
        script = self.box / "agent"
        if agent is not None or not script.exists():
            script.write_text(_AGENT.format(box=self.box, script=agent or ""))
        if file is not None:
            (self.clone / ".mesh").mkdir(exist_ok=True)
            text = f'target = "main"\ncheck = "make test"\n{file}\n[sandbox]\n'
            (self.clone / ".mesh/project.toml").write_text(text)
        sh(self.clone, f"git config mesh.allowWrite {self.box}; git config mesh.keepAwake false")
        return self.ok("setup", "--yes", *options, "--agent", "custom", "--", "bash", str(script))

    def add_machine(self, *invite_options):
        """Follow the quickstart on a second machine."""
        sh(self.clone, PUSH)
        second = Shop(self.site, Machine(self.site.home / "second"), clone(self.site.origin, "two"))
        self.site.resources.callback(second.machine.end)
        second.ok("join", self.ok("invite", *invite_options)["ticket"], *LOOPBACK_ONLY)
        second.set_up()
        return second

    def ok(self, *arguments, **more):
        return self.machine.ok(*arguments, cwd=self.clone, **more)

    def run(self, *arguments, **more):
        return self.machine.run(*arguments, cwd=self.clone, **more)

    def new(self, title, *options):
        return self.ok("create", title, *options)["id"]

    def stage(self, task):
        return self.ok("show", task)["stage"]

    def work(self, *options):
        run = self.run("work", "--until-empty", *options)
        print(run.stdout, run.stderr)
        assert run.returncode == 0, run

    @contextmanager
    def working(self):
        """Run a bare `mesh work` during the block."""
        command = [sys.executable, "-m", "cli", "--home", self.machine.home, "work"]
        with subprocess.Popen(command, cwd=self.clone, stdin=subprocess.DEVNULL) as worker:
            try:
                yield
            finally:
                worker.terminate()

    def until(self, condition):
        def details():
            return self.runs(), self.run("report").stdout

        wait_until(condition, within_s=WAIT_S_MAX, details=details)

    def runs(self):
        """Return `ROLE TITLE` for each run of the agent."""
        return (self.box / "runs").read_text().splitlines() if (self.box / "runs").exists() else []

    def prompts(self, role):
        return (self.box / f"{role}.prompts").read_text()

    def landed(self):
        return landed_titles(self.site.origin)

    def files(self):
        return set(sh(self.site.origin, "git ls-tree --name-only main").split())
