"""A reader who runs a page's commands in a shell."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import manual
from tests.cli.forked import write_launcher
from tests.cli.machine import ROOT, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)
SECOND = "# On the second machine"


class Reader:
    """A person who types a page's commands on two machines that share a working directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.first, self.second = Machine(folder / "first"), Machine(folder / "second")
        command = folder / "bin" / "mesh"
        command.parent.mkdir()
        write_launcher(command, "-m", "cli")

    def type(self, script: str, folder: str = "") -> None:
        machine = self.second if script.startswith(SECOND) else self.first
        environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
        environment |= {
            "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "MESH_HOME": str(machine.home),
            # A free loopback port, and no mDNS.
            "MESH_PROFILE": "development",
            # A person's claims outlive the shell that made them, as do a named session's.
            "MESH_SESSION": "reader",
        }
        done = subprocess.run(
            ["/bin/sh", "-exc", script],
            cwd=self.folder / folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def make_shop(self) -> Path:
        """Create a repository with a clone for each machine; return its origin."""
        origin = make_origin(self.folder)
        makefile = r"printf 'test:\n\ttest ! -e bad\n' > Makefile"
        sh(clone(origin, "shop"), f"{makefile}; git add .; git commit -qm t; git push -q")
        clone(origin, "second-shop")
        if shutil.which("bwrap") is None:
            sh(self.folder, "for it in *shop; do git -C $it config mesh.sandbox false; done")
        return origin

    def type_in_shop(self, script: str) -> None:
        """A script stands in for the coding agent, and a worker exits when it has finished."""
        agent = 'grep -q "^You are reviewing" && echo APPROVE: ok || { touch health; echo DONE:; }'
        script = script.replace("mesh setup", f"mesh setup --yes --agent custom -- sh -c '{agent}'")
        script = script.replace("mesh work", "mesh work --until-empty")
        identity = " ".join(f"{name}={value}" for name, value in ENVIRONMENT.items())
        is_second = script.startswith(SECOND)
        export = f"export {identity} XDG_CACHE_HOME={self.folder}/cache"
        self.type(
            f"{SECOND * is_second}\n{export}\n{script}", "second-shop" if is_second else "shop"
        )

    def follow(self, page: str, start: str | None = None, end: str | None = None) -> None:
        blocks = BLOCK.findall(manual.page(page, start, end))
        assert blocks
        for block in blocks:
            self.type(block)


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    reader = Reader(tmp_path)
    yield reader
    reader.first.end()
    reader.second.end()
