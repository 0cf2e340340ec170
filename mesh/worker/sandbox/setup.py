"""Building this machine's sandbox, and proving that it works before a task is claimed."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from attrs import evolve

from mesh.core.errors import UsageError
from mesh.features.processes.bubblewrap import find_bubblewrap
from mesh.storage.home import Home
from mesh.worker.confinement import enforce
from mesh.worker.git.clones import project_values
from mesh.worker.git.clones.process import Git
from mesh.worker.sandbox.bubblewrap import Bubblewrap
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.logins import Login
from mesh.worker.sandbox.mounts import scripts
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.srt import Srt, find_srt
from mesh.worker.sandbox.start_test import run_start_test
from mesh.worker.sandbox.wrapper import Wrapper


def open_sandbox(
    home: Home,
    folder: Path,
    *,
    wrap: str | None,
    login: Login | None,
    words: Sequence[str] = (),
    variables: Sequence[str] = (),
    other_logins: Mapping[str, Login] | None = None,
) -> Sandbox:
    """Return the sandbox for commands in *folder*'s clone. Raises UsageError, Precondition."""
    git = Git(folder)
    layout = Layout.of(folder.resolve())
    common = layout.common if layout else None

    def setting(key: str) -> list[str]:
        values = git.run("config", "-z", "--get-all", key).output.split("\0")[:-1]
        values = project_values.layered(common, key, values) if common else values
        return [*values, *variables] if key == "mesh.allowEnv" else values

    top = layout.top if layout else folder
    policy = Policy.read(setting, top, login or Login())
    policy = evolve(policy, scripts=scripts(words), other_logins=other_logins or {})
    if wrap:
        return Wrapper(policy, home, top, wrap)
    tool = ["srt" if sys.platform == "darwin" else "bubblewrap", *setting("mesh.sandboxTool")][-1]
    if tool == "srt":
        binds = project_values.flag(git, common, "mesh.allowLocalBinding")
        trusts = project_values.flag(git, common, "mesh.allowSystemTrust")
        return Srt(policy, home, top, find_srt(folder), allows_binding=binds, allows_trust=trusts)
    if tool != "bubblewrap":
        raise UsageError(
            f"the git setting mesh.sandboxTool has {tool!r:.60}", hint="use bubblewrap or srt"
        )
    return Bubblewrap(policy, home, top, find_bubblewrap())


@contextmanager
def confining(sandbox: Sandbox, folder: Path) -> Iterator[None]:
    """
    Confine this process's commands with *sandbox* from now on, and close it after the block.

    Raises Precondition if the start test fails in *folder*. There is no fallback.
    """
    with closing(sandbox):
        enforce(sandbox)
        run_start_test(sandbox, folder)
        yield
