"""What stops a delivery that has not been pushed, and recording one that was pushed anyway."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from mesh.core.errors import Conflict
from mesh.worker.landing.protection import hold_for_review
from mesh.worknode.lifecycle.cancellation import overridden_decisions
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.worker.git.projects import Client, Nodes, running_nodes

pytestmark = [pytest.mark.quick, pytest.mark.integration]

COMMIT, MERGE = "c" * 40, "d" * 40


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with running_nodes(tmp_path) as running:
        yield running


def deliver(client: Client, task: str) -> str:
    client.call("claim", {"node": task})
    client.call("change_begin", {"node": task, "target": "main", "via": "origin"})
    client.call("done", {"node": task, "commit": COMMIT})
    return task


def queue(client: Client) -> list:
    return client.call("landing_queue", {"branch": "main", "via": "origin"})


def claim(client: Client, task: str) -> None:
    client.call("landing_claim", {"node": task, "commit": COMMIT})


def accept(client: Client, task: str) -> None:
    client.call(
        "landing_accept", {"node": task, "branch": "main", "commit": MERGE, "merged": COMMIT}
    )


def why(client: Client, task: str) -> str:
    return client.call("why", {"node": task})[0]["why"]


def is_despite(nodes: Nodes, task: str) -> bool:
    async def read() -> bool:
        store = nodes.by_name["anna"].node.replica.store
        return "cancellation" in overridden_decisions(store, id_bytes(task))

    return nodes.run(read)


def attest(validator: Client) -> None:
    check = validator.call("ready", {"checks": True, "claim": True})["id"]
    validator.call("gate_verdict", {"node": check, "findings": []})
    validator.call("done", {"node": check})


def test_a_cancellation_wins_over_offline_deliveries_and_questions(nodes: Nodes) -> None:
    anna, ben = nodes.client(), nodes.client("worker", "ben")
    delivered, asked = anna.new("Delivered"), anna.new("Asked")
    with nodes.cut_off("ben"):
        for task in (delivered, asked):
            anna.call("cancel", {"node": task})
        deliver(ben, delivered)
        ben.call("claim", {"node": asked})
        ben.call("ask", {"node": asked, "text": "Which one?"})
    anna.call("answer", {"node": asked, "text": "Neither."})
    nodes.agree()
    for client in (anna, ben):
        assert [client.stage(task) for task in (delivered, asked)] == ["cancelled"] * 2
        assert client.show(delivered)["status"] == "in_progress"
        assert why(client, delivered) == "is cancelled"
        assert not queue(client) and not client.call("ready", {})
    for step in (claim, accept):
        with pytest.raises(Conflict):
            step(ben, delivered)
    anna.call("reopen", {"node": delivered})
    assert anna.stage(deliver(anna, delivered)) == "landing"


@pytest.mark.parametrize("stop", ["cancel", "pause"])
@pytest.mark.parametrize("level", ["task", "project"])
def test_a_stopped_delivery_is_not_pushed_but_a_push_is_recorded(
    nodes: Nodes, stop: str, level: str
) -> None:
    person, lander = nodes.client(), nodes.client("lander")
    project = person.new("Project", type="project")
    task = deliver(nodes.client("worker"), person.new("Task", under=project))
    claim(lander, task)
    person.call(stop, {"node": task if level == "task" else project})
    assert not queue(lander)
    assert {"cancel": "cancelled", "pause": "paused"}[stop] in why(person, task)
    with pytest.raises(Conflict):
        claim(lander, task)
    accept(lander, task)
    assert (person.stage(task), is_despite(nodes, task)) == ("done", stop == "cancel")


def test_a_resumed_delivery_lands(nodes: Nodes) -> None:
    person, lander = nodes.client(), nodes.client("lander")
    task = deliver(nodes.client("worker"), person.new("Task"))
    for operation in ("pause", "resume"):
        person.call(operation, {"node": task})
    assert [item["id"] for item in queue(lander)] == [task]
    claim(lander, task)


def test_a_new_gate_returns_a_delivery_to_review(nodes: Nodes) -> None:
    person, lander, validator = nodes.client(), nodes.client("lander"), nodes.client("validator")
    task = deliver(nodes.client("worker"), person.new("Task"))
    claim(lander, task)
    for name, rules in (
        ("tests", {"run": "true"}),
        ("lint", {"run": ":"}),
        ("read", {"human": True}),
    ):
        person.call("gate_add", {"name": name, **rules})
        assert f"new gate {name}" in why(person, task)
        with pytest.raises(Conflict):
            claim(lander, task)
        assert person.stage(task) == "review" and f"new gate {name}" in why(person, task)
        if name == "read":
            person.call("review", {"node": task, "approve": True})
        else:
            attest(validator)
        claim(lander, task)
    accept(lander, task)
    assert person.stage(task) == "done"


def test_the_work_of_a_revoked_member_waits_for_a_person(nodes: Nodes) -> None:
    person, lander, ben = nodes.client(), nodes.client("lander"), nodes.client("worker", "ben")
    task = person.new("Task")
    nodes.agree()
    deliver(ben, task)
    nodes.agree()
    assert lander.call("landing_sync", {"timeout": 60}) == {"peers": 1}
    person.call("revoke", {"who": "ben", "yes": True})
    with pytest.raises(Conflict):
        claim(lander, task)
    assert "revoked" in person.call("review", {})[0]["held"]
    person.call("review", {"node": task, "approve": True})
    claim(lander, task)


def test_a_hold_lasts_until_a_person_approves_that_patch(nodes: Nodes) -> None:
    person, lander = nodes.client(), nodes.client("lander")
    task = deliver(nodes.client("worker"), person.new("Task"))
    [delivery] = queue(lander)
    for patch in (None, "first", "second"):
        claim(lander, task)
        with pytest.raises(Conflict):
            hold_for_review(lander, delivery, ["Makefile"], "it changes the check", patch=patch)
        assert why(person, task) == "is in review: it changes the check"
        person.call("review", {"node": task, "approve": True})
        hold_for_review(lander, delivery, ["Makefile"], "it changes the check", patch=patch)
        assert person.stage(task) == "landing"


def test_only_a_push_that_was_under_way_is_recorded_past_review(nodes: Nodes) -> None:
    person, lander = nodes.client(), nodes.client("lander")
    pushed = deliver(nodes.client("worker"), person.new("Pushed"))
    claim(lander, pushed)
    person.call("gate_add", {"name": "read", "human": True})
    with pytest.raises(Conflict):
        claim(nodes.client("second lander"), pushed)
    accept(lander, pushed)
    assert person.stage(pushed) == "done"
    unread = deliver(nodes.client("worker"), person.new("Unread"))
    with pytest.raises(Conflict):
        accept(lander, unread)


def test_a_lander_without_peers_does_not_wait_for_them(nodes: Nodes) -> None:
    assert nodes.client("lander").call("landing_sync", {"timeout": 60}) == {"peers": 0}
