"""What a landing has done: its checks and its outcome."""

from __future__ import annotations

from pathlib import Path

from tests.cli.machine import Machine


def succeeds(machine: Machine, folder: Path, *arguments: str) -> str:
    run = machine.run(*arguments, cwd=folder)
    assert run.returncode == 0, run
    return run.stdout


def state_of(member):
    return member.client.call("landing_target", member.lander.target.identity)


def counting(tmp_path, check):
    """Return a check that logs the files of each tree that it sees, and a reader of that log."""
    log = tmp_path / "checks"
    log.touch()
    return f"echo $(ls) >> {log}; {check}", lambda: log.read_text().splitlines()
