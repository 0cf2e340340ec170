"""The demo with git: scripted agents take one goal to reviewed code, without a git server."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Final

from attrs import define, field

from cli.demo import scripted_agent as agent
from cli.demo.machines import STEP_TIMEOUT_S, DemoFailed, Machine, heading, wait, wait_until_equal
from cli.output.tasks import subtask_lines
from mesh.worker.git.clones.process import Git

_CHECK: Final = "./check"
_LANDING: Final = ("main", "--via", "mesh", "--check", _CHECK)
_AGENT: Final = ("--no-sandbox", "--agent", "custom", "--", "./scripted-agent")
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

    def wait(self, condition: Callable[[], bool], failure: str) -> None:
        def show_and_test() -> bool:
            is_met = condition()
            self.show()
            return is_met

        wait(show_and_test, failure, _LIMIT_S)


def run(machines: list[Machine], folder: Path) -> None:
    anna = machines[0]
    signals = folder / "signals"
    output = _Output()
    signals.mkdir()
    # The user's own git settings, such as hooks and signing, are not meant for these repositories.
    os.environ.update(GIT_CONFIG_GLOBAL=os.devnull, DEMO_SIGNALS=str(signals))
    heading(
        "2. Each machine has a clone of a new repository, with no git server, and runs a SCRIPTED "
        "agent:\n   prepared answers and edits, no model. anna also runs a reviewer and the lander."
    )
    clones = _make_clones(machines, folder)
    anna.mesh("gate", "add", "review", "--review", "Check the acceptance criteria.")
    output.logs["lander"] = anna.start("land", *_LANDING, folder=clones[anna])
    output.logs["review"] = anna.start("work", "--checks", *_AGENT, folder=clones[anna])
    wait(lambda: "epoch" in output.logs["lander"].read_text(), "`mesh land` did not start")
    for machine in machines:
        # The lander's machine leaves the task alone during which a machine is killed.
        skills = ("--skills", "core") if machine is anna else ()
        arguments = ("work", "--land", *_LANDING, *skills, *_AGENT)
        output.logs[machine.name] = machine.start(*arguments, folder=clones[machine])

    heading("3. anna states one goal. An agent breaks it down, and she approves.")
    goal = anna.mesh(
        "create", agent.GOAL, "--breakdown", "--judge", "--acceptance", agent.CRITERION
    )["short"]
    output.wait(lambda: bool(anna.call("review", node=goal)), "no breakdown was proposed")
    subtasks = anna.call("review", node=goal)[0]["subtasks"]
    print(textwrap.indent("\n".join(subtask_lines(subtasks)), "     "))
    tasks = {task["title"]: task["id"] for task in subtasks}
    anna.call("update", node=tasks[agent.COMMAND], set=[["skills", "cli"]])
    anna.mesh("review", goal, "--approve")

    heading("4. The agents work in parallel. Each change is reviewed, checked and merged.")
    victim = _kill_one(machines, tasks[agent.COMMAND], output)
    _close_gap(anna, goal, output)

    def is_finished() -> bool:
        is_done = anna.call("show", node=goal)["stage"] == "done"
        return is_done and (clones[anna] / "calc.py").exists()

    output.wait(is_finished, "the goal was not completed")
    if _show_verdict(anna, goal) != "met":
        raise DemoFailed("the judge did not find the goal met")
    if agent.FINDING not in (anna.call("show", node=tasks[agent.EVALUATE])["failure"] or ""):
        raise DemoFailed("the reviewer did not reject the faulty change")
    wait_until_equal([machine for machine in machines if machine is not victim])
    _show_result(clones[anna])


def _close_gap(anna: Machine, goal: str, output: _Output) -> None:
    """Wait for the judge to find what the plan forgot, and approve the subtask that it proposes."""
    output.wait(lambda: bool(anna.call("show", node=goal)["judgement"]), "no agent judged the goal")
    heading("6. Every subtask has landed. A judge tries the result, finds a gap, and plans for it.")
    if _show_verdict(anna, goal) != "not_met":
        raise DemoFailed("the judge did not find the gap")
    subtasks = anna.call("review", node=goal)[0]["subtasks"]
    print(textwrap.indent("\n".join(subtask_lines(subtasks)), "     "))
    anna.mesh("review", goal, "--approve")


def _show_verdict(anna: Machine, goal: str) -> str:
    judgement = anna.call("show", node=goal)["judgement"]
    print(f"     {'judge':<7} {judgement['summary']}: {' '.join(judgement['evidence'].split())}")
    return str(judgement["verdict"])


def _kill_one(machines: list[Machine], task: str, output: _Output) -> Machine:
    """Kill the machine that works on *task*, once it has published a checkpoint."""
    anna = machines[0]

    def has_checkpoint() -> bool:
        return any(bundle["local"] for bundle in anna.call("file_list", node=task, role="bundle"))

    output.wait(has_checkpoint, "no checkpoint of the command line was published")
    holder = anna.call("show", node=task)["claim"]["node_id"]
    victim = next(machine for machine in machines if machine.call("status")["node_id"] == holder)
    heading(
        f"5. {victim.name} is killed halfway through '{agent.COMMAND}'; another machine continues."
    )
    victim.kill()
    return victim


def _make_clones(machines: list[Machine], folder: Path) -> dict[Machine, Path]:
    clones = {machine: folder / f"{machine.name}-calc" for machine in machines}
    first = clones[machines[0]]
    python = shlex.quote(sys.executable)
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


def _show_result(clone: Path) -> None:
    heading("7. The goal is met. The history of main has one checked merge for each subtask:")
    git = Git(clone)
    print(textwrap.indent(git("log", "--graph", "--format=%h %s (%an)", "main"), "     "))
    merges = git("rev-list", "--count", "--first-parent", "--merges", "main")
    if int(merges) != (tasks := len(agent.PLAN | agent.GAP)):
        raise DemoFailed(f"expected one merge commit for each of {tasks} tasks, found {merges}")
    heading("8. The program and its tests:")
    for shown, command in (
        ("python calc.py 2 3 + 4 '*'", [sys.executable, "-B", "calc.py", "2", "3", "+", "4", "*"]),
        (_CHECK, [_CHECK]),
    ):
        done = subprocess.run(command, cwd=clone, capture_output=True, text=True, check=False)  # noqa: S603
        print(f"  $ {shown}\n{textwrap.indent((done.stdout + done.stderr).rstrip(), '     ')}")
        if done.returncode:
            raise DemoFailed(f"the command `{shown}` failed with exit code {done.returncode}")
