"""People correct tasks before, during and after their runs, from either machine."""

from __future__ import annotations

import base64
import re
from functools import partial
from random import Random

import trio
from attrs import define

from tests.nights.faults import cut_off

_WORD = re.compile(rb"fix-t\d+-\d+")
_KINDS = ("tell", "now", "edit", "comment")
_MOMENTS = {"before": None, "during": {"running"}, "after": {"review", "landing"}}
_ENDED = {"done", "cancelled"}
_FLAG = "instructions_changed"


@define
class Correction:
    """
    Attributes:
        word: What it says. An agent that reads it writes a file of that name.
        is_cut_off: The network is partitioned shortly before it is made.
        is_file: A comment is attached as a file instead, which only an agent is given.
        is_binding: It was made while work without it had to be flagged.
    """

    title: str
    word: str
    kind: str
    moment: str
    machine: int
    is_cut_off: bool
    delay_s: float
    is_file: bool = False
    is_binding: bool = False


class Corrections:
    def __init__(self, night):
        self.night, self._delivered = night, set()
        random = Random(f"{night.seed} corrections")
        self.drawn = [
            Correction(
                title := random.choice(night.planned).title,
                f"fix-{title}-{number}",
                random.choice(_KINDS),
                random.choices(list(_MOMENTS), (1, 3, 2))[0],
                random.randrange(2),
                is_cut_off=random.random() < 0.25,
                delay_s=random.choice((0, 0, 1, 4, 12)),
                is_file=bool(night.options.agent) and number % 2 == 0,
            )
            # A night without faults is a test of one thing.
            for number in range(random.choice((0, 0, 2, 4, 6)) if night.faults else 0)
        ]

    def start(self, nursery):
        ids = {task.title: key for key, task in self.night.tasks.items()}
        for correction in self.drawn:
            nursery.start_soon(self._attend, correction, ids[correction.title], nursery)

    async def _attend(self, correction, task, nursery):
        night, stages = self.night, _MOMENTS[correction.moment]
        machine = night.machines[correction.machine]
        stage = partial(machine.host.stage, task)
        while stages and await stage() not in stages | _ENDED:  # noqa: ASYNC110
            await trio.sleep(2)
        if correction.is_cut_off and await stage() not in _ENDED:
            nursery.start_soon(cut_off, night)
        await trio.sleep(correction.delay_s)
        if await stage() not in _ENDED:
            said = await self._make(correction, task, machine.host)
            night.log("person", f"on {machine.name}, {correction.kind} {correction.word}: {said}")

    async def _make(self, correction, task, host):
        """Make a correction, and return what its author learns."""
        word = correction.word
        if correction.kind == "edit":
            said = (await host.do("update", node=task, append=word))["stage"]
        elif correction.kind == "comment":
            if correction.is_file:
                content = base64.b64encode(word.encode()).decode()
                await host.do("file_upload", node=task, name="spec.md", content=content)
                said = await host.stage(task)
            else:
                said = (await host.do("comment", node=task, text=word))["stage"]
        else:
            said = (await host.do("tell", to=task, text=word, now=correction.kind == "now"))[
                "effect"
            ]
        # A machine that is cut off may not know of the delivery yet.
        is_known = task in self._delivered and said not in {"ready", "running"}
        is_late = correction.kind == "comment" and is_known
        correction.is_binding = not is_late and said not in {*_ENDED, "ended"}
        return said

    def heed(self, program, task):
        """Let a task's agent act on the corrections that it is given."""
        files = (path.read_bytes() for path in program.folder.glob(".mesh-files-*/*.md"))
        for word in map(bytes.decode, _WORD.findall(b" ".join([program.stdin, *files]))):
            if word.startswith(f"fix-{task.title}-"):
                (program.folder / word).write_text(word)

    def judge_call(self, operation, given):
        if operation == "done":
            self._delivered.add(given["node"])

    async def audit(self, shown, files):
        night = self.night
        causes = (await night.machines[1].host.do("report"))["causes"] if self.drawn else ()
        alerts = (cause for cause in causes if cause["code"] == _FLAG and cause["needs_person"])
        alerted = {task["id"] for cause in alerts for task in cause["tasks"]}
        for task, view in shown.items():
            own = [one for one in self.drawn if one.title == view["title"]]
            unheard = [one for one in own if one.word not in files]
            is_flagged = any(flag["code"] == _FLAG for flag in view["flags"])
            missed = [one.word for one in unheard if one.is_binding]
            if view["stage"] != "done":
                continue
            if missed and not is_flagged:
                night.violate("no work lands unflagged on instructions that have changed", missed)
            if is_flagged and not unheard:
                night.violate("only work that has missed a correction is flagged", task)
            if is_flagged and task not in alerted:
                night.violate("flagged work needs a person", task)
