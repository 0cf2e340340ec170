"""The demo with git: scripted agents build a small program, without a git server."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Final

from attrs import define, field

from cli.demo import scripted_agent as agent
from cli.demo.machines import STEP_TIMEOUT_S, DemoFailed, Machine, heading, wait, wait_until_equal
from mesh.worker.git.process import Git

#: Each task with its prerequisites.
_PLAN: Final = {
    agent.TOKENS: (),
    agent.OPERATORS: (),
    agent.EVALUATE: (agent.TOKENS, agent.OPERATORS),
    agent.SUBTRACT: (agent.EVALUATE,),
    agent.MULTIPLY: (agent.EVALUATE,),
    agent.COMMAND: (agent.SUBTRACT, agent.MULTIPLY),
    agent.DOCUMENT: (agent.COMMAND,),
}
_CHECK: Final = "./check"
_LIMIT_S: Final = 4 * STEP_TIMEOUT_S


@define
class _Output:
    """Echoes the new lines in the log files of the demo's `mesh work` and `mesh land` commands."""

    logs: dict[str, Path] = field(factory=dict)
    _shown: dict[str, int] = field(factory=dict)

    def show(self) -> None:
        for name, path in self.logs.items():
            lines = path.read_text(errors="replace").split("\n")[:-1]
            for line in lines[self._shown.get(name, 0) :]:
                if "leftover changes" not in line:
                    print(f"     {name:<7} {line}", flush=True)
            self._shown[name] = len(lines)


def run(machines: list[Machine], folder: Path) -> None:
    anna, signals = machines[0], folder / "signals"
    signals.mkdir()
    # The user's own git settings, such as hooks and signing, are not meant for these repositories.
    os.environ.update(GIT_CONFIG_GLOBAL=os.devnull, DEMO_SIGNALS=str(signals))
    heading("2. Each machine has a clone of a new repository, with no git server. The backlog:")
    clones = _make_clones(machines, folder)
    tasks = _create_tasks(anna)
    wait_until_equal(machines)

    heading(
        "3. anna merges finished work into main. Each machine runs a SCRIPTED agent: prepared "
        "edits, no model."
    )
    output, options = _Output(), ("main", "--via", "mesh", "--check", _CHECK)
    output.logs["lander"] = anna.start("land", *options, folder=clones[anna])
    wait(lambda: "epoch" in output.logs["lander"].read_text(), "`mesh land` did not start")
    for machine in machines:
        # The lander's machine leaves the task alone during which a machine is killed.
        skills = ("--skills", "core") if machine is anna else ()
        arguments = ("work", "--worktree", "--land", *options, *skills, "--", "./scripted-agent")
        output.logs[machine.name] = machine.start(*arguments, folder=clones[machine])

    def has_checkpoint() -> bool:
        output.show()
        bundles = anna.call("file_list", node=tasks[agent.COMMAND], role="bundle")
        return any(bundle["local"] for bundle in bundles)

    wait(has_checkpoint, "no checkpoint of the command line was published", _LIMIT_S)
    holder = anna.call("show", node=tasks[agent.COMMAND])["claim"]["node_id"]
    victim = next(machine for machine in machines if machine.call("status")["node_id"] == holder)
    heading(
        f"4. {victim.name} is killed halfway through '{agent.COMMAND}'; another machine continues."
    )
    victim.kill()

    def is_finished() -> bool:
        is_done = all(anna.call("show", node=task)["stage"] == "done" for task in tasks.values())
        is_updated = (clones[anna] / "README.md").exists()
        output.show()
        return is_done and is_updated

    wait(is_finished, "not every task has landed", _LIMIT_S)
    wait_until_equal([machine for machine in machines if machine is not victim])
    _show_result(clones[anna])


def _make_clones(machines: list[Machine], folder: Path) -> dict[Machine, Path]:
    clones = {machine: folder / f"{machine.name}-calc" for machine in machines}
    first, python = clones[machines[0]], shlex.quote(sys.executable)
    Git(folder)("init", "--quiet", "--initial-branch=main", str(first))
    scripts = {"check": "-B -m unittest -v", "scripted-agent": f"-I {shlex.quote(agent.__file__)}"}
    for name, arguments in scripts.items():
        (first / name).write_text(f"#!/bin/sh\nexec {python} {arguments}\n")
        (first / name).chmod(0o755)
    for machine, clone in clones.items():
        git = Git(clone)
        if clone != first:
            Git(folder)("clone", "--quiet", str(first), str(clone))
            git("remote", "remove", "origin")
        git("config", "user.name", machine.name)
        git("config", "user.email", f"{machine.name}@example.invalid")
        if clone == first:
            git("add", ".")
            git("commit", "--quiet", "-m", "Start a calculator")
    return clones


def _create_tasks(machine: Machine) -> dict[str, str]:
    """Create the demo's tasks with their dependencies; return their short ids by title."""
    tasks: dict[str, str] = {}
    for title, prerequisites in _PLAN.items():
        after = [tasks[other] for other in prerequisites]
        skills = [["skills", "cli"]] if title == agent.COMMAND else []
        tasks[title] = machine.call("create", title=title, after=after, set=skills)["short"]
        needs = f"after {', '.join(after)}" if after else ""
        print(f"     {tasks[title]}  {title:<32}{needs}".rstrip())
    return tasks


def _show_result(clone: Path) -> None:
    heading("5. The history of main, with one checked merge for each task:")
    git = Git(clone)
    print(textwrap.indent(git("log", "--graph", "--format=%h %s (%an)", "main"), "     "))
    merges = git("rev-list", "--count", "--first-parent", "--merges", "main")
    if int(merges) != len(_PLAN):
        raise DemoFailed(
            f"expected one merge commit for each of {len(_PLAN)} tasks, found {merges}"
        )
    heading("6. The program and its tests:")
    for shown, command in (
        ("python calc.py 2 3 + 4 '*'", [sys.executable, "-B", "calc.py", "2", "3", "+", "4", "*"]),
        (_CHECK, [_CHECK]),
    ):
        done = subprocess.run(command, cwd=clone, capture_output=True, text=True, check=False)  # noqa: S603
        print(f"  $ {shown}\n{textwrap.indent((done.stdout + done.stderr).rstrip(), '     ')}")
        if done.returncode:
            raise DemoFailed(f"the command `{shown}` failed with exit code {done.returncode}")
