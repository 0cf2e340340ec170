"""A night in which an agent splits each task that it gets."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from tests.nights.night import Night

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(600)]


class RunawayNight(Night):
    """Two machines work on one task. `runs` has the number of the agent's runs at each look."""

    def __init__(self, folder):
        plain = {"route": "push", "merge": False, "has_gate": False, "setup": False, "jobs": 1}
        super().__init__(0, folder, [], agent="custom", until_empty=False, stack=False, **plain)
        self.agent = SimpleNamespace(run=self._split, at_fault=set())
        self.titles, self.questions, self.runs = [], [], []
        self.models.ladder, self.models.fallback, self.models.quota = [], None, (0, 0)

    async def _split(self, program):
        environment = program.environment
        self.titles.append(environment["MESH_TASK_TITLE"])
        await program.machine.host.do(
            "create",
            session=environment["MESH_SESSION"],
            title=f"Part {len(self.titles)}",
            under=environment["MESH_TASK_ID"],
        )
        program.print("DONE: I have split the task")
        return 0

    async def _main(self, nursery):
        host = self.machines[0].host
        head = await host.do("create", title="Head")
        for machine in self.machines:
            nursery.start_soon(self._keep_running, machine, self.options.work())
        await self._look_later(host)
        await host.do("resume", node=head["id"])
        await self._look_later(host)
        self.failed = await host.do("list", status="failed")
        for machine in self.machines:
            machine.ills["down"] += 1
            await self.terminate(machine)

    async def _look_later(self, host):
        with trio.move_on_after(300):
            while not await host.do("questions"):  # noqa: ASYNC110
                await trio.sleep(1)
        await trio.sleep(60)
        self.questions.append([it["task"]["title"] for it in await host.do("questions")])
        self.runs.append(len(self.titles))


def test_an_agent_that_splits_its_task_for_ever_is_stopped(tmp_path):
    night = RunawayNight(tmp_path).run()
    assert night.runs == [11, 21]
    assert night.questions == [["Part 11"], ["Part 21"]]
    assert not night.failed
