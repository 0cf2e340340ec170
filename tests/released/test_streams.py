"""Streams and lingering beside a node of the last release."""

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.slow, pytest.mark.integration]


def chat(task):
    text = task.receive(timeout="1m")
    task.step("reply", task.emit, text)
    task.emit("!")
    return task.receive()


def test_an_older_node_stores_marks_and_refuses_to_stream(tmp_path):
    with (
        mixed_mesh(tmp_path) as (new, old),
        mesh.connect(home=new.home) as current,
        mesh.connect(home=old.home) as earlier,
    ):
        task = current.create("Chat")
        current.ask("send", node=task, value='"Hi"', traceparent=f"00-{'1' * 32}-{'2' * 16}-01")
        current.serve(chat, replay=True, until_empty=True)
        converge(new, old)
        with pytest.raises(mesh.Precondition, match=r"0\.11\.0"):
            next(earlier.stream(task))
        earlier.send(task, "bye")
        with pytest.raises(mesh.Precondition, match=r"task\.emit"):
            earlier.serve(chat, replay=True, until_empty=True)
        earlier.serve(
            lambda it: [it.receive(), it.receive(), it.receive(timeout=0.3)][1],
            until_empty=True,
            linger="10s",
        )
        converge(new, old)

        assert current.result(task) == "bye"
        assert [it.value for it in current.stream(task)] == ["Hi", "!"]
