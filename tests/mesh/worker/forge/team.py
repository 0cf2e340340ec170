"""A mesh in this process whose workers land through the pull requests of one repository."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from attrs import define

from mesh.worker.agents import prompt
from mesh.worker.forge.discovery import Location, connect
from mesh.worker.forge.settings import ForgeSettings
from mesh.worker.landing.settings import GitSettings
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import Nodes, Worker, sh


@define
class Team:
    site: Any
    nodes: Nodes
    folder: Path
    shell: Shell

    @property
    def person(self):
        return self.nodes.client()

    @property
    def forge(self):
        return connect(Location.parse(self.site.url), {self.site.variable: self.site.token()})

    def clone(self, name):
        if not (self.folder / name).exists():
            sh(self.folder, f"git clone -q {self.site.git_url} {name}")
        return self.folder / name

    def worker(self, name="one", node="anna", *, user="bot", git=None, poll_s=0, **options):
        """Start a worker that has the token of *user*, if any. The options are `ForgeSettings`."""
        variables = {self.site.variable: self.site.token(user)} if user else {}
        forge = ForgeSettings(variables=variables, url=self.site.url, poll_s=poll_s, **options)
        settings, clone = GitSettings(branch="main", **git or {}), self.clone(name)
        parts = settings.workspace(clone, self.shell, None, forge.writer)
        return Worker(self.nodes.client(name, node), clone, *parts)

    def propose(self, worker, title="Add a", script="echo a > a", **fields):
        task = self.person.new(title, **fields)
        worker.do(task, script)
        worker.land()
        return task

    def record(self, task):
        arguments = {"repository": self.identity, "named": [task]}
        return self.person.call("pull_request_tasks", arguments)[0]["pull_request"]

    def wait(self, task):
        arguments = {"repository": self.identity, "named": [task]}
        return self.person.call("pull_request_tasks", arguments)[0]["wait"]

    @property
    def identity(self):
        return sh(self.clone("one"), "git rev-list --max-parents=0 HEAD")

    def issue_tasks(self):
        listed = self.person.call("pull_request_tasks", {"repository": self.identity})
        return {task["issue"]["number"]: task["id"] for task in listed if task["issue"]}

    def head(self, task):
        return self.site.git(f"git rev-parse mesh/{task[:8]}.pr")

    def prompt(self, task):
        brief = self.person.call("brief", {"node": task})
        return prompt.render(prompt.load_template(None, self.folder), self.person.show(task), brief)

    def push(self, branch, script):
        """Commit to *branch* as a person would, and return the commit."""
        return sh(
            self.clone("person"),
            f"git fetch -q; git checkout -q --detach origin/{branch}; {script}; git add .; "
            # With one subject, two commits of the same second would pass for copies.
            f"git commit -qm 'by a person on {branch}'; git push -q origin HEAD:{branch}; "
            "git rev-parse HEAD",
        )

    def comments(self, number):
        return [comment.body.partition("\n")[2] for comment in self.forge.comments(number)]
