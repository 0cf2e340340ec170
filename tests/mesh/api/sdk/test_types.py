"""A type checker finds the usual mistakes in a user's program, and accepts a sound one."""

import re
import subprocess
import sys

import pytest

from mesh.api.sdk.documents import Question
from mesh.features.automation.questions import OpenQuestion
from tests.cli.machine import ROOT

PROGRAM = """
from typing import Any, Literal, TypedDict, assert_never
import mesh

def takes_async_task(task: mesh.Task) -> None: ...
async def takes_input(text: str) -> int: return len(text)
async def awaiting(task: mesh.Task) -> None:
    await task.session.create("Follow up")
    await task.session.craete("Follow up")  # wrong
    await task.spend(cots=1)  # wrong
def plain(task: mesh.BlockingTask) -> None:
    task.session.create("Follow up")  # wrong

async def main() -> None:
    async with mesh.connect() as m:
        await m.serve(awaiting)
        await m.serve(plain)
        await m.serve(lambda task: task.input)
        await m.serve(takes_input)  # wrong
        await m.serve(takes_async_task)  # wrong
        async for done in m.map(["a"]):
            print(done.stage == "done")
            print(done.stage.uper())  # wrong
        for question in await m.questions():
            await m.answer(question, question["text"])
            question["text"] + 1  # wrong
        await m.create("x", retires=3)  # wrong

# Programs that have passed with the declared types of 0.8.0.
def post(question: dict[str, Any]) -> None: ...
def announce(m: mesh.Blocking, key: str) -> list[dict[str, Any]]:
    questions = m.questions()
    for question in questions:
        post(question)
        question["seen"] = question[key] | {"by": question.get("by")}
    questions.append({"text": "Anything else?"})
    questions = [dict(it) for it in questions]
    return questions
def first(m: mesh.Blocking) -> dict[str, Any]:
    return m.questions()[0]
def stages(m: mesh.Blocking) -> list[str]:
    found = [done.stage for done in m.map(["a"])]
    found.append("skipped")
    return found

# Programs that have passed with those of 0.9.0.
class Asked(TypedDict):
    text: str
def first_asked(m: mesh.Blocking) -> Asked:
    return m.questions()[0]
def first_text(m: mesh.Blocking) -> str:
    return m.questions()[0]["text"]
def ending(done: mesh.Outcome) -> Literal["done", "failed", "cancelled"]:
    match done.stage:
        case "done" | "failed" | "cancelled":
            return done.stage
        case _:
            assert_never(done.stage)
"""


def test_a_listed_question_has_the_keys_that_the_node_sends():
    assert Question.__annotations__.keys() == OpenQuestion.__annotations__.keys()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_exactly_the_wrong_lines_are_reported():
    options = ["--config-file=", "--follow-imports=silent", "--strict"]
    command = [sys.executable, "-m", "mypy", *options, "-c", PROGRAM]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    reported = {
        int(number) for number in re.findall(r"^<string>:(\d+): error", done.stdout, re.MULTILINE)
    }
    lines = enumerate(PROGRAM.split("\n"), 1)
    assert reported == {number for number, line in lines if "# wrong" in line}, done.stdout
