"""Building this machine's sandbox, and proving that it works before a task is claimed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from attrs import evolve

from mesh.features.processes.bubblewrap import find_bubblewrap
from mesh.storage.home import Home
from mesh.worker.confinement import enforce
from mesh.worker.git.process import Git
from mesh.worker.sandbox.bubblewrap import Bubblewrap
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.logins import LOGINS, Login
from mesh.worker.sandbox.mounts import scripts
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.wrapper import Wrapper
from mesh.worker.shell import Shell


def open_sandbox(
    home: Home,
    folder: Path,
    *,
    wrap: str | None,
    agent: str | None,
    words: Sequence[str] = (),
    variables: Sequence[str] = (),
) -> Sandbox:
    """Return the sandbox for commands in *folder*'s clone. Raises UsageError, Precondition."""
    git, layout = Git(folder), Layout.of(folder.resolve())

    def setting(key: str) -> list[str]:
        values = git.run("config", "-z", "--get-all", key).output.split("\0")[:-1]
        return [*values, *variables] if key == "mesh.allowEnv" else values

    top = layout.top if layout else folder
    policy = Policy.read(setting, top, LOGINS.get(agent or "", Login()))
    policy = evolve(policy, scripts=scripts(words))
    if wrap:
        return Wrapper(policy, home, top, wrap)
    return Bubblewrap(policy, home, top, find_bubblewrap())


@contextmanager
def confining(sandbox: Sandbox, folder: Path) -> Iterator[None]:
    """
    Confine this process's commands with *sandbox* from now on, and close it after the block.

    Raises Precondition if a test command does not run in *folder*. There is no fallback.
    """
    with closing(sandbox):
        enforce(sandbox)
        with closing(Shell()) as shell:
            probe = shell.run(("/bin/sh", "-c", "echo $((6 * 7))"), folder)
        if probe.has_failed or "42" not in probe.output:
            raise sandbox.failure(" ".join(probe.output.split())[-300:] or f"it {probe.ending}")
        yield
