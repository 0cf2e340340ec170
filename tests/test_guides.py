"""Type the `console` blocks of the guides to goals, machines and landing, after `mesh setup`."""

import re

import pytest

from tests import manual
from tests.mesh.worker.git.projects import ENVIRONMENT, landed_titles, sh
from tests.reader import SECOND, Reader, reader

__all__ = ["reader"]
pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]

#: In each role it needs the specification, if the goal has one.
AGENT = r"""#!/bin/sh -e
prompt=$(cat)
case $prompt in *'rounded as specified'*) grep -rq 0.05 .mesh-files-*; esac
case $prompt in
  *'DONE: ready'*) echo 'DONE: ready' ;;
  'You are reviewing'*) echo 'APPROVE: It does what was asked.' ;;
  'You are judging'*) echo 'MET: The cart shows rounded francs.' ;;
  'You are planning'*) echo '[
    {"title": "Read the rates", "files": ["rates.py"], "acceptance": "Francs are known"},
    {"title": "Convert the cart", "files": ["cart.py"], "acceptance": "Totals are in francs",
     "after": ["Read the rates"]}]' ;;
  *) echo "$prompt" > "${MESH_TASK_TITLE##* }.py"; echo "DONE: Added ${MESH_TASK_TITLE##* }.py." ;;
esac
"""
SETUP = "mesh setup --yes --agent custom -- agent"
LANDED = ["Read the rates", "Convert the cart"]


def follow(reader: Reader, name: str):
    origin, page = reader.make_shop(), manual.page(f"guides/{name}")
    (agent := reader.folder / "bin/agent").write_text(AGENT)
    agent.chmod(0o755)
    for plan in re.findall(r"(?ms)^```markdown\n(.*?)^```", page):
        (reader.folder / "shop/tasks.md").write_text(plan)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": reader.folder / "cache"}
    export = f"export {' '.join(f'{name}={value}' for name, value in variables.items())}"
    for block in ("$ mesh setup --yes", *re.findall(r"(?ms)^```console\n(.*?)^```", page)):
        commands = "\n".join(re.findall(r"(?m)^\$ (.*)", block.replace("\\\n", "")))
        script, is_second = commands.replace("mesh setup --yes", SETUP), block.startswith(SECOND)
        reader.type(
            f"{SECOND * is_second}\n{export}\n{script}", "second-shop" if is_second else "shop"
        )
    return origin


def meet_goal(reader: Reader, name: str, title: str):
    origin = follow(reader, name)
    assert landed_titles(origin) == LANDED
    assert reader.first.ok("show", f"/shop/{title}")["judgement"]["verdict"] == "met"
    return origin


def test_the_guide_to_goals_meets_one_and_imports_a_plan(reader: Reader) -> None:
    origin = meet_goal(reader, "meet-a-goal.md", "Local prices")
    assert "Keep amounts in cents" in sh(origin, "git show main:cart.py")
    assert [task["title"] for task in reader.first.ok("ready")] == ["Store orders"]


def test_the_second_machine_meets_a_goal_while_the_first_is_off(reader: Reader) -> None:
    meet_goal(reader, "close-the-laptop.md", "Prices in yen")
    assert [task["title"] for task in reader.second.ok("ready")] == ["Fix the footer"]


def test_the_guide_to_landing_lands_a_protected_file_after_its_approval(reader: Reader) -> None:
    assert landed_titles(follow(reader, "review-changes.md")) == [
        "Add a banner",
        "Speed up the deploy",
    ]
