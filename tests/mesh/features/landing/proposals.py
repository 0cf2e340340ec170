"""Tasks with pull requests, and what their authors are told."""

from __future__ import annotations

import pytest

from tests.mesh.features.reporting.deliveries import as_lander, commit_of, delivered, merge_of
from tests.mesh.worker.git.projects import running_nodes

TREE = "c" * 40
JOB, PERSON = "@worker-1:9:1", "@ana"
CHANGED = "instructions_changed"


async def proposed(member, title="Add a", outcome="passed", **fields):
    task = await delivered(member, title, pull_request=True)
    commits = {"delivered": commit_of(task), "commit": merge_of(task)}
    await as_lander(member, "receipt", task, **commits, tree=TREE, outcome=outcome)
    record = [
        list(pair) for pair in {"number": 7, "url": "https://forge.example/7", **fields}.items()
    ]
    await member.do(
        "pull_request_record", "lander", node=task, delivered=commit_of(task), fields=record
    )
    return task


@pytest.fixture
def nodes(tmp_path):
    with running_nodes(tmp_path) as running:
        yield running


def tell(person, task, *, now=None):
    return person.call("tell", {"to": task, "text": "Use Redis", "now": now})["effect"]


def edit(person, task, name="description"):
    person.call("update", {"node": task, "set": [[name, "Use Redis"]]})


def comment(person, task):
    person.call("comment", {"node": task, "text": "Use Redis"})


def states(client, task):
    return [one["state"] for one in client.show(task)["corrections"]]


def alerted(client):
    causes = client.call("report", {})["causes"]
    found = [cause for cause in causes if cause["code"] == CHANGED and cause["needs_person"]]
    return {task["id"] for cause in found for task in cause["tasks"]}
