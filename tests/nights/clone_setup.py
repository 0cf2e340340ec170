"""Nights that start from the real `mesh setup`, on both machines."""

from __future__ import annotations

from itertools import takewhile
from random import Random

from attrs import evolve

from mesh.worker.project.file import PATH
from tests.nights.services import Services

_MAKEFILE = "check:\n\ttrue\n"


class CloneSetup:
    """
    Each odd seed has a linked project with its review gate, judged goals and default retries.

    The command proposes the project file, unless the night's `Project` has one for it to accept.

    Attributes:
        place: The arguments of `create` that put a task into the project.
        retries: The fields of a new task. Elsewhere, its attempts never run out.
    """

    def __init__(self, night):
        self.night, self.is_drawn, self.place = night, night.seed % 2 == 1, {}
        self.services = Services(night)
        self.retries = [] if self.is_drawn else [["max_retries", "20"]]

    def adapted(self, options):
        if not self.is_drawn:
            return options
        agent = options.agent or Random(f"{self.night.seed} setup").choice(("custom", "codex"))
        # Without a git server, the first bare worker is the lander.
        has_lander = options.has_lander and options.route != "mesh"
        return evolve(options, agent=agent, has_lander=has_lander)

    def files(self):
        """Return further files of the first commit, for `git fast-import`."""
        return f"M 644 inline Makefile\ndata {len(_MAKEFILE)}\n{_MAKEFILE}" * self.is_drawn

    def bare(self, arguments):
        """Return a command without what `mesh setup` has recorded."""
        if not self.is_drawn:
            return arguments
        words, kept = takewhile("--".__ne__, arguments), []
        for word in words:
            if word in {"--land", "--check", "--via", "--agent"}:
                next(words)
            elif word != "--no-sandbox":
                kept.append(word)
        return kept

    async def run(self):
        night, agent = self.night, self.night.options.agent
        if not self.is_drawn:
            return
        first, second = night.machines
        # People decide on either machine.
        for role in ("executive", "validation"):
            await first.host.do("grant", who=second.name, role=role)
        for machine in night.machines:
            night.git(machine.clone, "pull", "-q", "--ff-only")
            night.git(machine.clone, "config", "mesh.sandbox", "false")
            self.services.configure(machine.clone)
            if night.options.route == "mesh":
                night.git(machine.clone, "config", "mesh.via", "mesh")
            words = ("--", "agent") * (agent == "custom")
            await night.run_command(machine, ["setup", "--yes", "--agent", agent, *words])
            if machine is first and not night.project.is_drawn:
                self._publish(machine.clone)
            await night.network.agreement()
        projects = await second.host.do("list", kind="project")
        if len(projects) != 1:
            night.violate("all clones are linked to one project", projects)
        self.place = {"under": projects[0]["id"]}

    def _publish(self, clone):
        night = self.night
        night.git(clone, "add", PATH)
        night.git(clone, "commit", "--no-gpg-sign", "-qm", "Add the project file")
        # A forge protects its target from pushes.
        night.git(night.origin, "fetch", "-q", str(clone), "main:main")
        night.git(clone, "fetch", "-q")
        night.people.own_commits.add(night.git(clone, "rev-parse", "HEAD"))


async def trial(program):
    """Play any program of the trial run."""
    await program.night.pause(0, 1)
    program.print({"type": "item.completed", "item": {"type": "agent_message", "text": "DONE: ok"}})
    program.print({"type": "turn.completed", "usage": {}})
    return 0
