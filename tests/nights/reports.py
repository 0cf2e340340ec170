"""What must hold of `mesh report`: its counts agree with what happened."""

from __future__ import annotations

from collections import Counter

#: A report costs about as much as ten looks at a task.
EVERY_S = 20
_ENDED = {"done", "cancelled"}
_INVARIANT = "the report's counts agree with what happened"


class Reports:
    def __init__(self, night):
        self.night, self._next_s = night, 0

    def _require(self, name, reported, expected):
        if reported != expected:
            self.night.violate(_INVARIANT, f"{name}: it says {reported}, not {expected}")

    async def _read(self, host):
        """Return the report and each task but the checks; None if anything changed meanwhile."""
        if (calls := host.calls) is None:
            return None
        entries = calls.node.replica.table.last
        report, listed = await host.do("report"), await host.do("list", kind="task")
        tasks = [it for it in listed if not it["title"].startswith(("Check: ", "Oversee: "))]
        shown = {task["id"]: await host.do("show", node=task["id"]) for task in tasks}
        is_same = report["work"] == (await host.do("report"))["work"]
        is_same = is_same and host.calls is calls and calls.node.replica.table.last == entries
        return (report, shown) if is_same else None

    async def look(self, host):
        """Compare the report with what `mesh show` says, and with the planned prerequisites."""
        night = self.night
        if night.clock.now() < self._next_s or not (read := await self._read(host)):
            return
        self._next_s, (report, shown) = night.clock.now() + EVERY_S, read
        work, stages = report["work"], Counter(view["stage"] for view in shown.values())
        self._require("stages", work["by_stage"], dict(stages))
        parts = (work[key] for key in ("done", "awaiting_person", "unfinished", "cancelled"))
        self._require("tasks", (work["tasks"], sum(parts)), (len(shown), len(shown)))
        planned = {view["title"]: view for view in shown.values() if view["stage"] not in _ENDED}
        planned = {
            task.title: planned[task.title] for task in night.planned if task.title in planned
        }
        needs = {}
        for task in (task for task in night.planned if task.title in planned):
            direct = planned.keys() & set(task.after)
            needs[task.title] = direct.union(*(needs[title] for title in direct))
        urgent = {
            title for title, view in planned.items() if (view["wait"] or {}).get("needs_person")
        }
        awaiting = {task["title"] for task in work["awaiting"]}
        for title, view in planned.items():
            is_finished = view["stage"] in {"review", "landing"}
            # A task in review may also wait for a person through its check.
            is_reviewed = any(planned[one]["stage"] == "review" for one in (title, *needs[title]))
            if not (is_reviewed and night.reviews.is_drawn):
                is_awaiting = is_finished and bool(urgent & {title, *needs[title]})
                self._require(f"{title} waits for a person", title in awaiting, is_awaiting)
        for task in (task for cause in report["causes"] for task in cause["tasks"]):
            if task["title"] in planned:
                held = sum(task["title"] in others for others in needs.values())
                self._require(f"behind {task['title']}", task["holds_up"], held)

    async def audit(self, landings):
        """Compare each machine's report with the commits on the target, counted in *landings*."""
        night = self.night
        for machine in night.machines:
            if not (read := await self._read(machine.host)):
                continue
            report, shown = read
            work, done = report["work"], [t for t, view in shown.items() if view["stage"] == "done"]
            # Goals, repairs and reverts have invariants of their own.
            others = [t for t in done if t not in night.tasks and not landings[t]]
            # A task that was merged into the one below it has landed with that.
            carried = {t for t in done if night.stacks.is_carried(shown[t]["title"])}
            landed = [task for task in done if landings[task] or task in carried]
            self._require("done", work["done"], len(landed) + len(others))
            self._require("done by", sum(row["finished"] for row in work["by"]), work["done"])
            self._require("waiting for a person", work["awaiting_person"], 0)
            names = {f"worker at {other.name}" for other in night.machines}
            agents = {row["who"] for row in work["by"] if row["is_agent"]}
            self._require("workers", {name for name in agents if "worker" in name} - names, set())
            expected, reported = Counter(), Counter()
            for view in map(shown.get, done):
                runs = [run for run in view["attempts"] if run["outcome"] == "done"]
                has_changes = view["landing"] and view["landing"]["status"] != "no_changes"
                if has_changes and runs and runs[-1]["agent"]:
                    expected[runs[-1]["agent"], runs[-1]["model"]] += 1
            for model in report["models"]:
                reported[model["agent"], model["model"]] = model["landed"]
            self._require("runs that landed", reported, expected)
