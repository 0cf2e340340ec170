"""A lander's worktree, sandbox and services, for the trial run and `mesh sandbox --as-check`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

from attrs import evolve

from mesh.storage.home import Home
from mesh.worker import confinement
from mesh.worker.agents.driver import AGENTS
from mesh.worker.git.branches.leftovers import LANDING_LOCK
from mesh.worker.git.clones.repository import Busy, Repository
from mesh.worker.git.worktrees.preparation import throwaway
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.settings import GitSettings
from mesh.worker.project.clone import CloneSettings
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.setup import confining, open_sandbox


def git_settings(settings: CloneSettings) -> GitSettings:
    return GitSettings(
        branch=settings.text("target"),
        check=settings.text("check"),
        via=settings.text("via"),
        setup=settings.text("setup"),
        services=settings.services,
        check_timeout=int(settings.number("check-timeout")),
    )


@contextmanager
def confined(home: Home, repository: Repository, settings: CloneSettings) -> Iterator[Sandbox]:
    """Confine the block's commands, even if the sandbox is off. Raises Precondition."""
    agent = settings.text("agent")
    top = repository.top
    login = AGENTS[agent].login if agent else None
    sandbox = open_sandbox(
        home, top, wrap=settings.text("wrap"), login=login, words=settings.agent_words
    )
    try:
        with confining(sandbox, top):
            yield sandbox
    finally:
        confinement.enforce(confinement.UNCONFINED)


@contextmanager
def check_worktree(lander: Lander, tip: str, *, may_block: bool = True) -> Iterator[Merger]:
    """Yield the lander's own worktree if it is free, and if that *may_block* it; else another."""
    with ExitStack() as held:
        merger = None
        with suppress(Busy):
            if may_block:
                held.enter_context(lander.repository.lock(LANDING_LOCK, wait=False))
                merger = held.enter_context(closing(lander.open_merger(0)))
        if merger is None:
            worktree = held.enter_context(throwaway(lander.repository, tip))
            merger = evolve(lander.open_merger(0), worktree=worktree)
        yield merger
