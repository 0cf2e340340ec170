"""Many short tasks on workers with many jobs, which pay a provider that has its troubles."""

from __future__ import annotations

import time
from contextlib import suppress

from mesh import NotFound
from tests.judging.history import ALL
from tests.judging.programs import key_of
from tests.judging.provider import Bucket, Trouble
from tests.search.acts import Person, act
from tests.search.features import Feature, event_of
from tests.search.layout import FAULTS, FOUNDER, SWARM

#: Each fault begins within this many seconds, while there is work.
SPAN_S = 30
#: A task that keeps failing has used all its attempts after this time.
RETRIES_S = 105
LOOK_PERIOD_S = 10
TROUBLES = ("wrong_key", "outage", "rate_limit", "hang")
STOPS = ("brake", "cancellation", "reopening", "cancelled_swarm")
KINDS = (*sorted({fault for fault, _ in FAULTS}), "deploy", "prune", *TROUBLES, *STOPS)


def _draw_task(dice, key, *, has_steps):
    def seconds():
        return round(dice.choice([1, 2, 4]) * dice.uniform(0.5, 1.5), 1)

    call = "request_in_step" if has_steps else "request"
    program = [[call, seconds()] for _ in range(dice.randint(1, 3))]
    quirks = (
        (0.3 if has_steps else 0.05, [["refund"], ["refund"]]),
        (0.05, [["confirm", 8]]),
        (0.05, [["sleep", 6]]),
        (0.05, [["stumble"]]),
        (0.03, [["fail"]]),
    )
    for chance, instructions in quirks:
        if dice.random() < chance:
            program[1:1] = instructions
    if not has_steps and program[-1][0] == call and dice.random() < 0.5:
        program[-1].append(True)
    task = {"key": key, "program": program}
    return task | {"is_bad": dice.random() < 0.03, "has_retries": dice.random() < 0.93}


def _draw_events(dice, kind, host, keys):
    at = dice.uniform(1, SPAN_S)
    seconds = dice.choice([6, 20, 45])

    def decision(name, key, later_s=0):
        return {"at": round(at + later_s, 2), "act": name, "host": host, "key": key}

    some = dice.sample(keys, min(3, len(keys)))
    match kind:
        case "brake":
            return [decision("brake", ALL), decision("resume", ALL, seconds)]
        case "cancellation":
            return [decision("cancel_a_run", key) for key in some]
        case "reopening":
            reopenings = [decision("reopen", key, dice.uniform(0.1, 3)) for key in some]
            return [decision("cancel_a_run", key) for key in some] + reopenings
        case "cancelled_swarm":
            return [decision("cancel", ALL), decision("reopen_swarm", ALL, seconds)]
        case "prune":
            return [decision("prune", ALL) | {"host": FOUNDER}]
        case "deploy":
            return [event_of(at, kind, host)]
        case _ if kind in TROUBLES:
            seconds += dice.choice([0, RETRIES_S])
            return [event_of(at, "trouble", host, kind, seconds, dice.choice([0.1, 0.3, 1]))]
    return [event_of(at, kind, host), event_of(at + seconds, dict(FAULTS)[kind], host)]


class Batches(Feature):
    """
    It replaces the tasks and the events, so only `--only` draws it. Further features may join.

    The settings give each host's `jobs`, and name the hosts whose handlers are `stubborn`, and
    those that have a `work()` loop for each job in place of `serve`.
    """

    chance = 0

    @staticmethod
    def draw(dice, scenario):
        hosts = [*scenario["hosts"]]
        has_steps = dice.random() < 0.5
        count = dice.choice([8, 16, 24])
        tasks = [_draw_task(dice, f"T{number}", has_steps=has_steps) for number in range(count)]
        keys = [task["key"] for task in tasks]
        # Half of the tasks arrive later, so that later faults find work too.
        scenario["tasks"] = tasks[: count // 2]
        arrivals = (event_of(dice.uniform(1, SPAN_S), "arrive", FOUNDER, it) for it in tasks)
        scenario["events"] = [*arrivals][count // 2 :]
        for kind in dice.choices(KINDS, k=3):
            scenario["events"] += _draw_events(dice, kind, dice.choice(hosts), keys)
        for word in dice.choices(["yes", "no"], [4, 1], k=4):
            answer = {"act": word, "host": dice.choice(hosts), "key": ALL}
            scenario["events"].append({"at": round(dice.uniform(1, SPAN_S), 2), **answer})
        return {
            "jobs": {host: dice.choice([1, 3, 8, 20]) for host in hosts},
            "stubborn": [host for host in hosts if dice.random() < 0.2],
            "loops": [host for host in hosts if dice.random() < 0.3],
        }

    def set_up(self):
        world = self.world
        jobs = {host: self.settings["jobs"][host] for host in world.cluster.names}
        for host, count in jobs.items():
            world.serve_options_by_host[host] = {"jobs": count}
        if "patience" in self.settings:
            world.serve_options["patience"] = self.settings["patience"]
        world.hosts_with_loops.update(self.settings.get("loops", ()))
        world.stubborn_hosts.update(self.settings.get("stubborn", ()))
        world.note("batch", jobs=jobs, stubborn=sorted(world.stubborn_hosts))
        self._failed = set()

    def prepare(self, task):
        task.job["is_paid"] = True
        if task.job.get("is_bad"):
            self.world.provider.bad_inputs.add(task.key)
        if not task.job.get("has_retries", True):
            task.options["set"]["max_retries"] = task.facts["retries"] = 0

    def arrive(self, host, task):
        if self.world.is_awake(host):
            self.world.create(task)

    def trouble(self, host, kind, seconds, requests_per_s=0):
        """An outage and a rate limit concern the workers of all hosts."""
        hosts = self.world.cluster.names if kind in {"outage", "rate_limit"} else [host]
        end_s = time.time() + seconds
        self.world.note("trouble", kind=kind, hosts=hosts, end=end_s)
        trouble = Trouble(kind=kind, hosts=hosts, end_s=end_s, bucket=Bucket(requests_per_s))
        self.world.provider.troubles.append(trouble)

    def tend(self):
        """Note each task's first failure, and repair its input."""
        if not self.world.is_awake(FOUNDER):
            return
        for task in self.world.founder.list(under=SWARM, kind="task", status="failed"):
            key = key_of(task["title"])
            if key not in self._failed:
                self._failed.add(key)
                self.world.provider.bad_inputs.discard(key)
                self.world.note("given_up", key=key)

    def wind_down(self):
        # The host of a reopening may have been down.
        self.world.act("reopen_swarm", FOUNDER, ALL)
        # A redrive helps only once the provider has recovered.
        end_s = max((trouble.end_s for trouble in self.world.provider.troubles), default=0)
        while time.time() < end_s and not self._are_all_done():
            self.world.cluster.sleep(LOOK_PERIOD_S)
            self.tend()

    def _are_all_done(self):
        return all(it.stage == "done" for it in self.world.founder.list(under=SWARM, kind="task"))

    def read_back(self):
        world = self.world
        hosts = {it.session.ask("status")["node_id"]: host for host, it in world.people.items()}
        for key, task in world.ids.items():
            with suppress(NotFound):
                shown = world.founder.show(task)
                if shown["kind"] != "pruned_task":
                    runs = [(hosts[it["node_id"]], it["attempt"]) for it in shown["attempts"]]
                    usd = (shown["usage"] or {}).get("cost_usd") or 0
                    world.note("recorded", key=key, runs=runs, usd=usd)


@act(weight=0, stages=["running"])
def cancel_a_run(person: Person, key: str, task: str) -> None:
    with person.trying("cancel", key):
        person.session.cancel(task)


@act(weight=0)
def reopen_swarm(person: Person, key: str, swarm: str) -> None:
    if person.session.show(swarm)["stage"] == "cancelled":
        with person.trying("reopen", key, resumes=True):
            person.session.reopen(swarm)
