"""Attempt logs on other nodes: live, after their node has gone, and once deleted."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import NotFound, Unavailable
from mesh.features.files.log_publisher import LogPublisher
from mesh.node.file_subjects import LogState, content_of, log_subject, parse_log_state
from mesh.storage.attempt_logs import log_path
from mesh.worknode.items.resolve import resolve
from tests.mesh.features.files.helpers import start_attempt
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


async def test_a_log_is_followed_live_and_outlives_its_node(tmp_path: Path) -> None:
    text = "".join(f"línea {number}\n" for number in range(40_000))
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task, publisher = await anna.new("task"), LogPublisher(anna.node)
        with await start_attempt(anna, task) as log:
            log.write("one\ntwo\n")
            await publisher.step()
            await mesh.agree(anna, ben)
            assert await ben.do("file_list", node=task) == []
            chunk = await ben.do("logs", name=task, lines=1)
            assert chunk == {"text": "two\n", "place": 8, "over": False, "attempt": 1, "part": 0}
            log.write(text)
        followed = ""
        while not chunk["over"]:
            chunk = await ben.do("task_log", node=task, attempt=1, after=chunk["place"])
            followed += chunk["text"]
        assert followed == text

        for _ in range(2):
            await publisher.step()
        await mesh.agree(anna, ben)
        (file,) = await ben.do("file_list", node=task)
        await ben.do("file_get", file=file["id"], to=str(tmp_path), wait=60)
        await mesh.close("anna")
        assert (await ben.do("task_log", node=task, after=4))["text"].startswith("two\nlínea 0\n")


async def test_the_latest_readable_attempt_is_shown(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("task")
        with await start_attempt(anna, task) as log:
            log.write("first\n")
        await anna.do("release", node=task, session="worker")
        await mesh.agree(anna, ben)
        await ben.do("claim", node=task)
        await mesh.agree(anna, ben)
        assert (await anna.do("task_log", node=task))["attempt"] == 1
        with pytest.raises(NotFound, match="no log of attempt 2"):
            await anna.do("task_log", node=task, attempt=2)
        await mesh.close("ben")
        await until(lambda: not anna.node.hellos())
        with pytest.raises(Unavailable, match=r"attempt 2 is only on ben .* not reachable"):
            await anna.do("task_log", node=task, attempt=2)
        assert (await anna.do("task_log", node=task))["text"] == "first\n"
        assert "showing attempt 1" in anna.context.warnings[-1]


async def test_a_log_is_attached_once_there_is_a_peer_and_can_be_deleted(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, publisher = await anna.new("task"), LogPublisher(anna.node)
        with await start_attempt(anna, task) as log:
            log.write("a secret that was not masked\n")
        await publisher.step()
        assert await anna.do("file_list", node=task) == []
        ben = await mesh.join("ben")
        await publisher.step()
        await mesh.agree(anna, ben)
        (file,) = await ben.do("file_list", node=task, role="log")
        await publisher.step()
        await ben.do("file_delete", file=file["id"])
        await mesh.agree(anna, ben)
        await publisher.step()
        assert not log_path(anna.node.home.path, task, 1).exists()
        for member in (anna, ben):
            with pytest.raises(NotFound, match="was deleted"):
                await member.do("task_log", node=task)


async def test_a_node_serves_only_files_and_its_own_logs(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        task = resolve(node.replica, await mesh.anna.new("task"))
        own = log_subject(task, node.node_key, 1)
        assert content_of(tmp_path, node.replica, own) is not None
        for subject in (b"", b"\0", b"\0" + task, b"\0../key", own[:-1], b"\x09" + own[1:]):
            assert content_of(tmp_path, node.replica, subject) is None
        assert content_of(tmp_path, node.replica, own.replace(node.node_key, bytes(32))) is None


@given(st.binary(max_size=10))
def test_any_log_state_from_a_peer_can_be_parsed(data: bytes) -> None:
    state, size = parse_log_state(data)
    assert state in LogState
    assert 0 <= size < 2**62
