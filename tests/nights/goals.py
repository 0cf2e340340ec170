"""A night's goal: its scripted planner and judge, and what must hold of their verdicts."""

from __future__ import annotations

import json
import re
from random import Random

from mesh.core.errors import NotFound
from mesh.worker.agents.reading import OUTAGE_NOTE
from tests.nights.draw import Task

_TITLE = re.compile(r"(?:part|gap|asks|amends)\d+")


class Goal:
    """
    Most nights with an agent have a goal, whose subtasks then become tasks of the night.

    Attributes:
        flaws: The first plan leaves a `gap`, has a `hopeless` subtask, or one that `asks` for its
            file; the judge `mumbles` once.
        plans: How many breakdowns have been proposed.
        view: What `mesh show` last said of it.
    """

    def __init__(self, night):
        random = Random(f"{night.seed} goals")
        self.night, self.id, self.view, self.plans = night, None, None, 0
        share = 0.75 if night.setup.is_drawn else 0.5
        self.is_drawn = random.random() < share and night.options.agent is not None
        self.is_judged = random.random() < 0.8 or night.setup.is_drawn
        flaws = ("asks", *("gap", "hopeless", "mumbles") * self.is_judged)
        self.flaws = {flaw for flaw in flaws if random.random() < 0.4}

    @property
    def is_open(self):
        end = "cancelled" if self.night.refusals.made("cancellation") else "done"
        return self.is_drawn and (self.view is None or self.view["stage"] not in {"done", end})

    @property
    def may_drop_subtasks(self):
        made = self.night.refusals.made
        return bool(made("cancellation") or made("breakdown"))

    async def state(self):
        if self.is_drawn:
            options = {} if self.night.setup.is_drawn else {"judge": self.is_judged}
            self.id = (await self.night.create("goal", breakdown=True, **options))["id"]
            self.night.log("night", f"goal: judged={self.is_judged} {sorted(self.flaws)}")

    # -- the agents -----------------------------------------------------------------------------

    def adopt(self, program):
        title, task = (program.environment[f"MESH_TASK_{key}"] for key in ("TITLE", "ID"))
        if _TITLE.fullmatch(title):
            self.night.tasks.setdefault(task, Task(title, (), False, False, ()))

    async def answer(self, program):
        """Return the final message of a run that is not ordinary work; otherwise None."""
        title, prompt = program.environment["MESH_TASK_TITLE"], program.stdin.decode()
        key = program.machine.name, program.environment["MESH_TASK_ID"]
        if title == "hopeless":
            await program.machine.host.do("update", node=key[1], set=[["max_retries", "0"]])
            self.night.agent.at_fault.add(key)
            return "FAILED: it cannot be done"
        if title.startswith("asks") and not re.search(f"match: .*{title}", prompt):
            return f"QUESTION: I need my own file.\nFILES: {title}"
        if key[1] != self.id:
            return None
        seen = sorted(path.name for path in program.folder.iterdir() if _TITLE.match(path.name))
        await self.night.pause(1, 20)
        if "A person has found that the goal is not met" in prompt:
            return self._plan("amends")
        # A planner that is resumed after a rejection is not told its role again.
        if "`MET:`" not in prompt:
            return self._plan("part", *sorted(self.flaws & {"asks", "hopeless"}))
        knows_of_outage = "503 Service Unavailable" in prompt and OUTAGE_NOTE in prompt
        is_set_up = (program.folder / "installed.cache").exists()
        if self.night.options.setup and not (is_set_up or knows_of_outage):
            self.night.violate("a judge's checkout is set up", program.folder.name)
        if "mumbles" in self.flaws:
            self.flaws.remove("mumbles")
            self.night.agent.at_fault.add(key)
            return "It looks as if it might be MET."
        if "gap" in self.flaws and not any(name.startswith("gap") for name in seen):
            return self._plan("gap")
        return f"MET: I saw {' '.join(seen)}."

    def _plan(self, *kinds):
        self.plans += 1
        titles = [kind if kind == "hopeless" else f"{kind}{self.plans}" for kind in kinds]
        subtasks = [
            {
                "title": title,
                "acceptance_criteria": "Its file exists",
                "files": ["shared", *[title] * (not title.startswith("asks"))],
            }
            for title in titles
        ]
        return f"More is needed.\n\n```json\n{json.dumps(subtasks)}\n```"

    # -- the invariants -------------------------------------------------------------------------

    async def look(self, host):
        """Require that a goal which reads as met has a verdict on all the work that landed."""
        night, before = self.night, self.view
        if not self.is_drawn:
            return
        try:
            subtasks = await host.do("list", under=self.id, where="stage=done")
            self.view = view = await host.do("show", node=self.id)
        except NotFound:
            return
        judgement = view["judgement"] or {"verdict": None, "summary": None}
        if before is None or any(before[key] != view[key] for key in ("stage", "judgement")):
            night.log("show", f"goal: {view['stage']}, {judgement['summary']}")
        if view["stage"] == "done" and self.is_judged == (judgement["summary"] == "not judged"):
            night.violate("a judged goal, and no other, ends with a verdict", judgement)
        if judgement["summary"] == "met":
            seen = _TITLE.findall(judgement["evidence"])
            landed = [task["title"] for task in subtasks if _TITLE.fullmatch(task["title"])]
            has_gap = "gap" in self.flaws and not any(name.startswith("gap") for name in seen)
            if has_gap or not landed or set(landed) - set(seen):
                night.violate(
                    "a met goal has a verdict on the work that landed", f"{landed} {seen}"
                )
