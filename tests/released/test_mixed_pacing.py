"""Loops that slow down and pause, in a mesh with a released node."""

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


class RateLimitError(Exception):
    status_code = 429


def codes(machine):
    return [cause["code"] for cause in machine.ok("report")["causes"]]


def test_a_slowdown_shows_on_current_nodes_and_a_released_one_stays_in_sync(tmp_path):
    def handler(task):
        if task.attempt == 1:
            raise RateLimitError
        wait_until(lambda: "worker_slowed" in codes(third), "the slowdown", within_s=50)
        converge(new, old)
        return codes(old)

    third = Machine(tmp_path / "third")
    with mixed_mesh(tmp_path, "0.7.0") as (new, old), mesh.connect(home=new.home) as m:
        try:
            third.ok("join", m.invite(), "--name", "third", *LOOPBACK_ONLY)
            task = m.create("Slowed", set={"max_retries": 1})
            m.serve(handler, jobs=9, until_empty=True)
            assert m.result(task) == []
        finally:
            third.end()


def test_a_loop_on_a_released_node_pauses_and_the_node_shows_that(tmp_path):
    def handler(task):
        if task.attempt < 3:
            raise RateLimitError
        return codes(old)

    with mixed_mesh(tmp_path, "0.7.0") as (_, old), mesh.connect(home=old.home) as m:
        task = m.create("Paused", set={"max_retries": 1})
        m.serve(handler, jobs=2, until_empty=True, patience="1h")
        assert m.result(task) == ["worker_paused"]
