"""Tasks whose pull requests are stacked."""

from __future__ import annotations

from attrs import define, field

from mesh.runs.outcomes import Outcome
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

ROUNDS_MAX = 15
STACKING = {"stack": True, "check": "test ! -e bad"}


@define
class Stack:
    """Tasks by name, and a worker that is also their writer."""

    team: object
    worker: object = None
    tasks: dict = field(factory=dict)
    rounds: int = 0

    def restart(self, **options):
        self.worker = self.team.worker(git=STACKING, **{"open_stacks": True, **options})
        return self

    def begin(self, name):
        """Claim a task as a worker with `--stack` does."""
        worker = self.worker
        asked = {**worker.workspace.task_filter, "claim": True}
        claimed = wait_until(lambda: worker.client.call("ready", asked), pause_s=1, within_s=90)
        assert claimed["id"] == self.tasks[name]
        return worker.begin(self.tasks[name])

    def do(self, name, script, outcome=Outcome.DONE):
        checkout = self.begin(name)
        assert not checkout.conflicts
        sh(checkout.folder, script)
        self.worker.end(checkout, outcome)

    def add(self, name, *after, script=None):
        self.tasks[name] = self.team.person.new(name, after=[self.tasks[it] for it in after])
        self.do(name, script or f"echo {name} > {name}; sed -i '1s/$/ {name}/' shared")
        self.worker.land()

    def chain(self, names):
        for at, name in enumerate(names):
            self.add(name, *names[at - 1 : at] * bool(at))
        return self

    def record(self, name):
        return self.team.record(self.tasks[name])

    def number(self, name):
        return self.record(name)["number"]

    def pull(self, name):
        return self.team.forge.pull(self.number(name))

    def branch(self, name):
        return self.record(name)["branch"]

    def stage(self, name):
        return self.team.person.stage(self.tasks[name])

    def wait(self, name):
        return self.team.wait(self.tasks[name])

    def shows(self, name):
        """Return the files in a pull request's diff."""
        ends = f"{self.pull(name).base}...{self.branch(name)}"
        return self.team.site.git(f"git diff --name-only {ends}").split()

    def files(self, branch="main"):
        return set(self.team.site.git(f"git ls-tree --name-only {branch}").split())

    def branches(self):
        return self.team.site.git("git for-each-ref refs/heads/mesh").split()

    def until(self, condition):
        def is_reached():
            self.worker.land()
            self.rounds += 1
            waits = (
                {name: self.wait(name) for name in self.tasks} if self.rounds > ROUNDS_MAX else {}
            )
            assert not waits, "\n".join(map(str, (*waits.items(), *self.worker.client.lines)))
            return condition()

        self.rounds = 0
        wait_until(is_reached, within_s=600, pause_s=0.2)

    def until_done(self, names):
        self.until(lambda: all(self.stage(name) == "done" for name in names))

    def until_deleted(self, name):
        self.until(lambda: f"refs/heads/{self.branch(name)}" not in self.branches())

    def until_at_bottom(self, name):
        self.until(lambda: self.record(name)["base"] == "main")
