"""
Giving followed settings to the parts of a running worker.

A workspace takes them at once. A lander takes them between its steps, and until then ends each turn
that it begins or continues, so that no merge is pushed on the strength of an outdated check.
"""

from __future__ import annotations

from attrs import define, evolve

from mesh.core.errors import Conflict
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.remotes.bundles import BundleRemote
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing.job import LandingJob
from mesh.worker.landing.protection import parse_protected
from mesh.worker.landing.settings import mergers
from mesh.worker.project.clone import CloneSettings, Source
from mesh.worker.project.file import PATH
from mesh.worker.project.follower import Follower
from mesh.worker.protocols import Client
from mesh.worker.queue.schedule import Schedule


def follow_in_workspace(follower: Follower, workspace: GitWorkspace) -> None:
    def apply(settings: CloneSettings) -> None:
        workspace.setup = settings.text("setup")
        workspace.shell.services = settings.services
        workspace.shell.timeout_s = settings.number("check-timeout")
        if workspace.remote is not None:
            workspace.check = settings.text("check")
            workspace.protect = parse_protected(settings.protect)
            workspace.tests = parse_protected(settings.entries("tests"))
            workspace.stacks = bool(settings.value("stack"))

    follower.listeners.append(apply)
    workspace.on_fetched = follower.catch_up


def follow_in_lander(follower: Follower, job: LandingJob) -> None:
    following = _Following(follower, job, follower.settings)
    job.before_step = following.apply
    job.follows_check = follower.settings.resolve("check").sources[0] in {
        Source.FILE,
        Source.DEFAULT,
    }
    job.lander.target = evolve(job.lander.target, on_fetched=following.require_current)


@define
class _Following:
    follower: Follower
    job: LandingJob
    applied: CloneSettings

    def require_current(self, client: Client, tip: str) -> None:
        if self.job.lander.remote is self.follower.remote:
            self.follower.follow(client, tip)
        if self.follower.settings is not self.applied:
            raise Conflict(f"{PATH} has changed")

    def apply(self) -> bool:
        """Give the lander the latest settings; return whether it had others."""
        settings = self.follower.settings
        lander = self.job.lander
        if settings is self.applied:
            return False
        has_same_services = settings.services == self.applied.services
        self.applied = settings
        commands = settings.text("check"), settings.text("setup")
        # What passed or failed under other commands shows nothing.
        is_same = has_same_services and commands == (lander.check, lander.setup)
        schedule = lander.target.schedule if is_same else Schedule(is_thrifty=True)
        lander.shell.services = settings.services
        lander.check, lander.setup = commands
        lander.open_merger = mergers(lander.repository, lander.shell, *commands)
        lander.shell.timeout_s = settings.number("check-timeout")
        if isinstance(lander.remote, ServerRemote | BundleRemote):
            lander.remote.hook.setup = lander.setup
        lander.target = evolve(
            lander.target,
            squash=bool(settings.value("squash")),
            protect=parse_protected(settings.protect),
            tests=parse_protected(settings.entries("tests")),
            schedule=schedule,
        )
        lander.look_at_target_again()
        return True
