"""A coordinator that has failed names the children that it leaves open."""

import anyio

import mesh


def test_they_go_on_until_the_named_command_cancels_them(m, jobs, caplog):
    async def coordinate(task):
        async with anyio.create_task_group() as group:
            group.start_soon(lambda: task.map("parts", ["a", "b"], under=parts))
            while len(await task.session.list(under=parts)) < 2:  # noqa: ASYNC110 - no event
                await anyio.sleep(0.02)
            group.cancel_scope.cancel()
        raise mesh.Fail("it has waited long enough")

    parts, task = m.create("Parts", kind="swarm"), m.create("Coordinator", under=jobs, retries=0)
    m.serve(coordinate, under=jobs, until_empty=True)
    children, command = m.list(under=parts), f"mesh cancel {task['short']}"
    assert [child["stage"] for child in children] == ["ready", "ready"]
    for text in (caplog.text, m.show(task)["wait"]["hint"]):
        assert command in text and all(child["short"] in text for child in children)
    (cause,) = (it for it in m.ask("report")["causes"] if it["code"] == "open_children")
    assert cause["count"] == 2 and command in cause["hint"]
    m.cancel(task)
    assert [child["stage"] for child in m.list(under=parts)] == ["cancelled", "cancelled"]
