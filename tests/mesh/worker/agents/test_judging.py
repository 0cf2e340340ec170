"""The judge's answer, and the checkout in which it works."""

from __future__ import annotations

import json
import random
from types import SimpleNamespace

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.agents.goal_workspace import GoalWorkspace
from mesh.worker.agents.jobs import Incomplete
from mesh.worker.agents.judging import Judge
from mesh.worker.agents.planning import Breakdown
from mesh.worker.protocols import Abort, Assignment
from mesh.worker.workspaces import SharedFolder
from tests.cli.commands.web_ui import call
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

GAP = '```json\n[{"title": "Docs", "acceptance_criteria": "x", "files": ["README"]}]\n```'


def read(answer, objection=None):
    judging = {"basis": "b", "objection": objection}
    return Judge(Breakdown("", lambda _: []), judging, "c" * 40).read(answer)


def is_met(reading):
    return not isinstance(reading, Incomplete) and "met" in reading.done_arguments


def test_met_keeps_its_evidence_even_if_that_quotes_json():
    reading = read('1. It prints:\n\n```\n{"title": "A"}\n```\n\n2. See a.py:3\n\nMET: Both hold.')
    assert reading.done_arguments == {"met": "b", "commit": "c" * 40}
    assert all(text in reading.text for text in ("Both hold", '{"title": "A"}', "a.py:3"))


def test_further_subtasks_come_with_the_findings():
    reading = read(f"1. Parsing: MET, see a.py\n2. The README is stale.\n\nNOT MET:\n\n{GAP}")
    assert "README is stale" in reading.text
    assert json.loads(reading.done_arguments["subtasks"])[0]["title"] == "Docs"


@pytest.mark.parametrize(
    "answer",
    ["All good.", "DONE: judged", "MET:", "NOT MET: it crashes", f"MET: nearly\n\n{GAP}", "[]"],
)
def test_an_unclear_answer_is_asked_again_and_then_fails(answer):
    reading = read(answer)
    assert reading.reminder and reading.fallback.outcome is Outcome.TASK_FAILED


def test_a_judge_may_ask_but_not_overrule_a_person():
    assert read("MET: a\n\nQUESTION: Is b needed?").outcome is Outcome.NEEDS_ANSWER
    assert isinstance(read("MET: It is fine.", objection="It crashes"), Incomplete)


@pytest.mark.parametrize("seed", range(3))
def test_nothing_that_doubts_the_goal_reads_as_met(seed):
    rng = random.Random(seed)
    doubts = [GAP, GAP[8:-4], "NOT MET: b", "Criterion 2 is not met.", "FAILED: no compiler"]
    for _ in range(100):
        parts = ["MET: It works.", *rng.sample(["1. a.py:3", "I ran the tests.", "## Result"], 2)]
        rng.shuffle(parts)
        assert is_met(read("\n\n".join(parts)))
        parts.insert(rng.randrange(4), rng.choice(doubts))
        assert not is_met(read("\n\n".join(parts))), parts


#: Plans two files, and finds the goal met only if its folder has both and is set up.
AGENT = r"""
case $(tee -a "$PROMPTS") in
"You are planning"*) echo '[{"title": "a", "acceptance_criteria": "a", "files": ["a"]},
  {"title": "b", "acceptance_criteria": "b", "files": ["b"]}]';;
"You are judging"*) ls a b "$SET_UP" >&2 && echo 'MET: Both files are there.' || echo 'FAILED: no';;
*) echo text > "$MESH_TASK_TITLE"; echo 'DONE: wrote it';;
esac
"""


@pytest.mark.full
@pytest.mark.integration
@pytest.mark.parametrize(
    "options", [("--worktree",), ("--land", "main", "--squash", "--check", "test -d .")]
)
def test_the_judge_gets_the_combined_work_in_a_prepared_checkout(running, tmp_path, options):
    folder = clone(make_origin(tmp_path), "app")
    sh(folder, "echo installed >> .git/info/exclude")
    running.ok("breakdown", "approval", "off")
    goal = running.ok("create", "Both", "--breakdown", "--judge", "--acceptance", "a and b")["id"]
    words = ("work", "--until-empty", *options, "--setup", "touch installed", "--no-sandbox")
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache"), "SET_UP": "installed"}
    variables["PROMPTS"] = str(tmp_path / "prompts")
    done = running.run(
        *words, "--agent", "custom", "--", "sh", "-c", AGENT, cwd=folder, **variables
    )
    shown = running.run("show", goal).stdout
    assert "goal      met" in shown and "Both files are there" in shown, (done, shown)
    assert "the goal is met" in done.stdout + done.stderr
    prompts = (tmp_path / "prompts").read_text()
    assert prompts.count("check passes: `test -d .`") == 2 * ("--land" in options)
    assert "goals" in running.run("report").stdout


@pytest.mark.full
@pytest.mark.integration
def test_a_judge_needs_the_landed_work_but_not_its_original_commits(running, tmp_path):
    origin = make_origin(tmp_path)
    folder, stale = clone(origin, "app"), clone(origin, "stale")
    running.ok("breakdown", "approval", "off")
    goal = running.ok("create", "Both", "--breakdown", "--judge")["id"]

    def work(where, agent, *options):
        variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache"), "SET_UP": "a"}
        words = ("work", *options, "--no-sandbox", "--agent", "custom", "--", "sh", "-c", agent)
        done = running.run(*words, cwd=where, PROMPTS=str(tmp_path / "prompts"), **variables)
        assert done.returncode == 0, done

    work(folder, AGENT.replace("MET:", "QUESTION:"), "--until-empty", "--land", "main")
    running.ok("answer", goal, "Go on")
    client = SimpleNamespace(call=lambda name, arguments: call(running, name, **arguments))
    workspace = GoalWorkspace(SharedFolder(stale), stale)
    with pytest.raises(Abort, match="without commit") as stop:
        workspace.prepare(Assignment(running.ok("show", goal), 1, client))
    assert stop.value.report.outcome is Outcome.DEFERRED

    squashed = sh(
        origin, "git commit-tree -m All -p $(git rev-list --max-parents=0 main) main^{tree}"
    )
    sh(origin, f"git update-ref refs/heads/main {squashed.strip()}")
    work(stale, AGENT, "--until-empty", "--land", "main")
    judgement = running.ok("show", goal)["judgement"]
    assert (judgement["verdict"], judgement["commit"]) == ("met", squashed.strip())


@pytest.mark.parametrize("box", ["- [ ]", "  * [ ]", "2. []", "☐", "- ❌", "- **[ ]**", "| [ ] |"])
def test_met_beside_an_unticked_criterion_is_asked_again(box):
    again = read(f"- [x] Cached: code:1\r\n{box} Documented: no manual\r\n\r\nMET: it works.")
    assert "unticked" in again.reminder
    quoted = read(f"- [x] Cached\n\n```\n{box} a to-do\n```\n\nMET: it works.")
    assert "met" in quoted.done_arguments
