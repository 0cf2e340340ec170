"""A real user instance of systemd, in its own PID and mount namespaces and control group."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.cli.machine import ROOT, Machine
from tests.waiting import wait_until

MANAGER: Final = "/usr/lib/systemd/systemd"
GROUPS: Final = Path("/sys/fs/cgroup")
#: `systemd --user` runs only on a system that looks booted by systemd, and not as PID 1.
_START: Final = f"mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system; {MANAGER} --user & wait"
READY_S_MAX: Final = 30.0


def skip_reason() -> str:
    """Return why systemd cannot be run here; empty if it can."""
    if os.geteuid() != 0:
        return "a namespace for systemd needs root"
    missing = [name for name in ("unshare", "nsenter", "systemctl") if shutil.which(name) is None]
    if missing or not Path(MANAGER).exists():
        return "systemd or util-linux is missing (Debian: apt-get install systemd util-linux)"
    probe = ["unshare", "--pid", "--fork", "--mount", "mount", "-t", "tmpfs", "tmpfs", "/run"]
    done = subprocess.run(probe, capture_output=True, text=True, check=False)
    return f"no namespace can be made here: {done.stderr.strip()}" if done.returncode else ""


class ManagedMachine(Machine):
    """A home whose commands run in the namespaces of that systemd."""

    def __init__(self, home: Path, manager: int, environment: dict[str, str]) -> None:
        super().__init__(home)
        self._enter = ("nsenter", "--target", str(manager), "--pid", "--mount")
        self._environment = environment

    def inside(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run any command in those namespaces."""
        return subprocess.run(
            [*self._enter, *command],
            env=self._environment,
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def run(
        self, *arguments: str, stdin: str = "", cwd: Path | None = None, **more: str
    ) -> subprocess.CompletedProcess[str]:
        assert not (stdin or cwd or more), "not for these commands"
        return self.inside(sys.executable, "-m", "cli", "--home", str(self.home), *arguments)

    def systemctl(self, *arguments: str) -> str:
        """Run `systemctl --user` and return its output."""
        done = self.inside("systemctl", "--user", *arguments)
        assert done.returncode == 0, done
        return done.stdout.strip()


def _groups() -> Iterator[Path]:
    """Yield a control group for this process in each hierarchy that systemd may use."""
    for name in ("systemd", "unified", "."):
        if (GROUPS / name / "cgroup.procs").exists():
            yield GROUPS / name / f"wm{os.getpid()}"


@contextmanager
def systemd(folder: Path) -> Iterator[ManagedMachine]:
    """Start systemd with its files in *folder*; everything that it starts ends with it."""
    runtime, groups = folder / "run", list(_groups())
    runtime.mkdir(mode=0o700, parents=True)
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "XDG_RUNTIME_DIR": str(runtime),
        "LANG": "C.UTF-8",
    }
    for group in groups:
        group.mkdir()
    joined = "; ".join(f"echo $$ > {group}/cgroup.procs" for group in groups)
    unshare = "exec unshare --pid --fork --mount-proc --mount --kill-child sh -c"
    process = subprocess.Popen(
        ["sh", "-c", f'{joined}; {unshare} "$0"', _START],
        env=environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        yield ManagedMachine(folder / "home", _wait(process.pid, runtime), environment)
    finally:
        process.kill()
        process.wait()
        _remove(groups)


def _wait(unshare: int, runtime: Path) -> int:
    """Wait until systemd is ready, and return the pid of the namespace's first process."""
    children = Path(f"/proc/{unshare}/task/{unshare}/children")
    wait_until((runtime / "systemd" / "private").exists, "systemd", within_s=READY_S_MAX)
    return int(children.read_text().split()[0])


def _remove(groups: Any) -> None:
    deadline_s = time.monotonic() + READY_S_MAX
    for group in groups:
        below = sorted((path for path in group.rglob("*") if path.is_dir()), reverse=True)
        for path in (*below, group):
            while path.exists() and time.monotonic() < deadline_s:
                # Killed processes stay in the group for a moment.
                with suppress(OSError):
                    path.rmdir()
                time.sleep(0.01)
