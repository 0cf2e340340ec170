"""Programs that pay in many ways, and people who repair their tasks with each kind of redrive."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from typing import Any
from unittest.mock import patch

import mesh
from mesh.api.sdk.steps import step_once
from mesh.features.reporting.waiting import unknown_calls
from tests.judging.history import ALL
from tests.judging.orders import MISHAPS, Checkout, Payment, orders_in
from tests.judging.programs import drive
from tests.search.features import Feature, event_of
from tests.search.features.declared import HOOKS_S
from tests.search.layout import FAULTS, FOUNDER, JOBS, SWARM

#: The stages of the tasks that each repair takes.
REPAIRS = {
    "cancel": {"running", "needs_answer", "waiting", "failed"},
    "redrive": {"failed"},
    "fresh": {"failed", "cancelled"},
    "resume": {"cancelled"},
    "from_step": {"done", "failed", "cancelled"},
    "reopen": {"done", "failed", "cancelled"},
}
#: How often the people look for a task to which their next repair applies, after the last event.
LOOKS_MAX = 5
LOOK_PERIOD_S = 3
#: At the end, a task that is found failed for the second, fourth or sixth time starts afresh.
FRESH_AFTER = (2, 4, 6)
#: The time after which a silent call needs a person. A short scenario shortens it, since it would
#: spend most of its time in that wait.
SILENCE_S = 120
SHORT_SILENCE_S = 12
#: The events of a short scenario come this much sooner, unless a takeover needs the time.
HASTE = 0.6
#: What strict replay says of a step whose class a deployment has changed.
CHANGED_CLASS = "was stored with other arguments"
#: How a step fails after a person's no to a second way of paying.
REFUSED_PATH = "since another has replaced it"


def _draw_program(dice, *, depth):
    def payment():
        mishap = dice.choice([None, None, None, dice.choice(MISHAPS)])
        return ["pay", dice.choice(Payment.WAYS), dice.choice([0, 1, 4]), mishap]

    program = [payment() for _ in range(dice.choice([1, 1, 2]) if depth else dice.randint(0, 1))]
    if depth < 2 and (not program or dice.random() < (0.15 if depth else 0.5)):
        how = dice.choice(["map", "changing_map", "run", "submit"])
        inner = _draw_program(dice, depth=depth + 1)
        refund = [payment()] if dice.random() < 0.3 else []
        program.append(["children", how, dice.randint(1, 2), inner, refund])
    for instruction, chance in ((["restart"], 0.2), (["fail"], 0.4 / (1 + depth))):
        if dice.random() < chance:
            program.append(instruction)
    dice.shuffle(program)
    return program + ([["think", dice.choice([1, 6])]] if dice.random() < 0.4 else [])


def _with_stamps(program):
    """Put the children last, since a replay after them would refuse their new inputs."""
    stamped = [["stamped_children", *it[2:]] for it in program if it[0] == "children"]
    return [it for it in program if it[0] != "children"] + stamped


def _is_short(scenario):
    return len(scenario["tasks"]) <= 2


class Orders(Feature):
    """Its settings are the jobs. They are judged by the bank's ledger, for each order."""

    chance = 0.25

    @staticmethod
    def draw(dice, scenario):
        is_short = _is_short(scenario)
        if is_short:
            # One order takes the place of the other work.
            scenario["tasks"] = [{"key": "T0", "program": [["step", 0]]}]
        hosts = [*scenario["hosts"]]
        faults = [it["at"] for it in scenario["events"] if it["act"] in dict(FAULTS)]
        jobs = []
        for number in range(1 if is_short else 2):
            refund = [["pay", "by_text", 1, dice.choice([None, "lost"])]] * dice.randint(0, 1)
            program = _draw_program(dice, depth=0)
            if scenario["seed"] % 3 == 1:
                program = _with_stamps(program)
            jobs.append({"key": f"O{number}", "program": program, "refund": refund})
            # Most orders are under way at a fault.
            at = max(0, dice.choice(faults or [0]) - dice.choice([0.2, 0.8, 3, 5]))
            scenario["events"].append(event_of(at, "submit_job", dice.choice(hosts), number))
        for repair in dice.choices(list(REPAIRS), [2, 1, 3, 1, 1, 2], k=dice.randint(1, 4)):
            event = event_of(dice.uniform(2, 30), "plan_repair", dice.choice(hosts), repair)
            event["arguments"].append(dice.choice([0, 0, 1, 2, 3]))
            scenario["events"].append(event)
        for host in hosts if dice.random() < 0.35 else ():
            scenario["events"].append(event_of(dice.uniform(3, 30), "deploy", host))
        if is_short and "Majority" not in scenario["features"]:
            for event in scenario["events"]:
                event["at"] = round(HASTE * event["at"], 2)
        scenario["answers"] = dice.choices(["yes", "no"], k=LOOKS_MAX)
        return jobs

    def set_up(self):
        self._ids = {}
        self._repairs = []
        self._failures = Counter()
        self._read = set()
        self._is_winding_down = False
        self._silence_s = SHORT_SILENCE_S if _is_short(self.world.scenario) else SILENCE_S
        self.world.stack.enter_context(patch.object(step_once, "ONCE_CALL_S_MAX", self._silence_s))
        silent_ms = 1_000 * self._silence_s
        self.world.stack.enter_context(patch.object(unknown_calls, "_SILENT_MS", silent_ms))
        self.world.expected_errors += [CHANGED_CLASS, REFUSED_PATH]

    def _app(self):
        app = mesh.App(SWARM.lstrip("/"))
        return app, mesh.Handler[dict[str, Any], str](app, "order")

    def program(self, host):
        app, order = self._app()
        workers = self.world.workers

        def checkout(task, job):
            return Checkout(workers[host], order, task, job).follow_program()

        def refunding(job):
            return {"key": f"{job['key']} refund", "program": job["refund"]}

        async def handle(task, job):
            return await checkout(task, job)

        async def refund(task, job, _):
            await checkout(task, refunding(job))

        if self.world.scenario["is_threaded"]:
            order.implement(lambda task, job: drive(checkout(task, job)))
            order.on_failure(lambda task, job, _: drive(checkout(task, refunding(job))) and None)
        else:
            order.implement(handle)
            order.on_failure(refund)

        async def serve(session):
            await app.serve(session, jobs=JOBS)

        return serve

    # Events.

    def submit_job(self, host, number):
        host = host if self.world.is_awake(host) else next(iter(self.world.people))
        person = self.world.people[host]
        job = self.settings[number]
        with person.trying("order", job["key"]):
            self._ids[job["key"]] = self._app()[1].submit(person.session, job, key=job["key"])

    def plan_repair(self, host, repair, number):
        """Make the repair as soon as the person at *host* sees a task that it applies to."""
        self._repairs.append((host, repair, number))

    # People.

    def _tasks(self, host):
        """Return the shop's tasks with their children and hooks, the ordered ones first."""
        tasks = self.world.people[host].session.list(under=SWARM, kind="task")
        own = (it for it in tasks if str(it.get("handler")).startswith("order"))
        return sorted(own, key=lambda it: (it["id"] not in self._ids.values(), it["title"]))

    def tend(self):
        if "Majority" in self.world.scenario["features"]:
            for host in filter(self.world.is_awake, self.world.cluster.names):
                self._read_results(host)
        for planned in [it for it in self._repairs if self.world.is_awake(it[0])]:
            host, repair, number = planned
            if fitting := [it for it in self._tasks(host) if it["stage"] in REPAIRS[repair]]:
                self._repairs.remove(planned)
                self._repair(host, repair, fitting[number % len(fitting)])
        if self._is_winding_down:
            self._start_afresh_if_need_be()

    def _may_repair(self):
        """Whether a planned repair applies to a task, or may once that task has gone on."""
        stages = {it["stage"] for it in self._tasks(FOUNDER)} if self._repairs else set()
        return stages - {"done"} or any("done" in REPAIRS[it] for _, it, _ in self._repairs)

    def _start_afresh_if_need_be(self):
        """A plain redrive cures neither a changed class nor a cancelled child."""
        for task in self._tasks(FOUNDER):
            if task["stage"] == "failed":
                self._failures[task["id"]] += 1
                if self._failures[task["id"]] in FRESH_AFTER:
                    self._repair(FOUNDER, "fresh", task)

    def _repair(self, host, repair, task):
        person = self.world.people[host]
        session = person.session
        with person.trying("repair", task["title"], how=repair):
            if repair in {"cancel", "reopen"}:
                session.ask(repair, node=task["id"])
            elif repair == "from_step":
                steps = session.show(task["id"]).get("steps") or [{"name": "none"}]
                session.redrive(task["id"], from_step=steps[0]["name"])
            else:
                session.redrive(task["id"], fresh=repair == "fresh", resume=repair == "resume")

    def _read_results(self, host):
        person = self.world.people[host]
        for key, task in self._ids.items():
            with suppress(mesh.MeshError):
                shown = person.session.show(task)
                if shown.get("stage") == "done":
                    result = person.session.result(task, timeout_s=1)
                    if (key, result) not in self._read:
                        self._read.add((key, result))
                        person.ledger.note("reads", key=key, title=shown["title"], result=result)

    def wind_down(self):
        world = self.world
        for host in world.cluster.names:
            # A task whose steps have two classes could never end.
            if world.hosts_with_new_code and host not in world.hosts_with_new_code:
                world.deploy(host)
        for word in world.scenario["answers"]:
            if not (world.founder.questions() or self._may_repair()):
                break
            self.tend()
            world.act(word, FOUNDER, ALL)
            world.cluster.sleep(LOOK_PERIOD_S)
        self._repairs.clear()
        self._is_winding_down = True
        tasks = self._tasks(FOUNDER)
        titles = " ".join(it["title"] for it in tasks)
        cancelled = (it for it in tasks if it["stage"] == "cancelled" and it["handler"] == "order")
        if any(it["short"] not in titles for it in cancelled):
            world.cluster.sleep(HOOKS_S)

    def read_back(self):
        founder = self.world.founder
        shown = [founder.show(task["id"]) for task in self._tasks(FOUNDER)]
        flags = {it["id"]: {flag["code"]: flag for flag in it.get("flags") or ()} for it in shown}
        alerted = self._alerted({task for task in flags if "unknown_outcome" in flags[task]})
        for task in shown:
            if task["id"] in alerted:
                self.world.note("alerts", text=flags[task["id"]]["unknown_outcome"]["message"])
            if task["stage"] == "done" and task["handler"] == "order":
                job = json.loads(founder.ask("values_input", node=task["id"]))
                self.world.note(
                    "sold",
                    key=job["key"],
                    orders=orders_in(job["key"], job["program"]),
                    result=founder.result(task["id"], timeout_s=5),
                    flags=sorted(flags[task["id"]]),
                )

    def _alerted(self, flagged):
        """Return those of the *flagged* tasks for which the report needs a person."""

        def named():
            causes = self.world.founder.ask("report")["causes"]
            found = (it for it in causes if it["code"] == "unknown_outcome" and it["is_alert"])
            return {task["id"] for cause in found for task in cause["tasks"]}

        if flagged and not flagged <= named():
            self.world.cluster.sleep(self._silence_s + LOOK_PERIOD_S)
        return flagged and flagged & named()
