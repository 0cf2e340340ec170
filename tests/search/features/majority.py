"""A majority of the hosts, steps that run at most once, and the faults that both must outlast."""

from __future__ import annotations

import shutil
import threading
import time
from unittest.mock import patch

from mesh.node.clock import THREAD_OFFSET
from tests.judging.history import ALL
from tests.search.features import Feature, event_of
from tests.search.features.task_options import some_tasks
from tests.search.layout import FOUNDER, MAIN, SWARM
from tests.virtual_commands import run_command

#: A takeover needs 23 s of silence, so the scenario's times are stretched.
STRETCH = 2
SPAN_S = 32 * STRETCH
#: This step outlasts the takeover of its task.
LONG_STEP_S = 40
CLOCK_ERROR_S_MAX = 150


def _add(scenario, *event):
    scenario["events"].append(event_of(*event))


def _insert(dice, program, instruction):
    program.insert(dice.randrange(len(program)), instruction)


class Majority(Feature):
    """Three of three or four hosts count. Unless it `is_binding`, only `once` steps need them."""

    chance = 0.3
    excludes = ("Shares",)

    @staticmethod
    def draw(dice, scenario):
        scenario["hosts"] |= {"c": "eu"} | ({"d": "us"} if dice.random() < 0.4 else {})
        hosts = [*scenario["hosts"]]
        victims = dict(zip(hosts, dice.sample(hosts, len(hosts)), strict=True))
        for event in scenario["events"]:
            event["at"] *= STRETCH
            if "key" not in event:
                event["host"] = victims[event["host"]]
        for task in scenario["tasks"]:
            for seconds in dice.choices([2, 5, 9, LONG_STEP_S], [3, 3, 3, 1], k=3):
                _insert(dice, task["program"], ["step", seconds])
        for _ in range(dice.choice([0, 1, 2, 3])):
            names = dice.sample(hosts, dice.choice([1, 3, 3]))
            _add(scenario, dice.uniform(1, SPAN_S), "name_hosts", dice.choice(hosts), names)
        return {"hosts": dice.sample(hosts, 3), "is_binding": dice.random() < 0.7}

    def set_up(self):
        for host in self.world.others(FOUNDER):
            self.world.founder.ask("grant", who=host, role="root")
        self.name_hosts(FOUNDER, self.settings["hosts"])
        if self.settings["is_binding"]:
            self.world.note("majority")

    def name_hosts(self, host, names):
        # A shrunk scenario may have lost a host.
        names = [name for name in names if name in self.world.cluster.names]
        if names and self.world.is_awake(host):
            person = self.world.people[host]
            with person.trying("hosts", ALL, names=names):
                person.session.set_majority(SWARM, names)
                if not self.settings["is_binding"]:
                    person.session.update(SWARM, set={"when_apart": "continue"})


class Once(Feature):
    """Without a `Majority`, the founder alone is the host."""

    chance = 0.4

    @staticmethod
    def draw(dice, scenario):
        def payment():
            mishap = dice.choice([None, None, None, "declined", "lost"])
            return ["pay", dice.choice([0, 1, 4, 8]), mishap]

        keys = some_tasks(dice, scenario, 0.7)
        for task in scenario["tasks"]:
            for _ in range(dice.randint(1, 2) if task["key"] in keys else 0):
                _insert(dice, task["program"], payment())
        end_s = max(event["at"] for event in scenario["events"])
        for number in range(dice.randint(2, 4)):
            at = dice.uniform(1, end_s)
            program = [["step", dice.choice([0, 1])], payment()]
            for host in dice.sample([*scenario["hosts"]], 2):
                later_s = dice.choice([0, 0, 3, 15])
                _add(scenario, at + later_s, "webhook", host, f"W{number}", program)
        return True

    def webhook(self, host, key, program):
        """Create a task with a key. Its sender delivers it to another host as well."""
        if self.world.is_awake(host):
            person = self.world.people[host]
            job = {"key": key, "type": "plain", "program": program}
            with person.trying("task", key):
                task = person.session.create(key, under=MAIN, key=key, input=job)
                self.world.ids.setdefault(key, task.id)


class RoughFaults(Feature):
    """One-way links, bridges, pauses, wrong clocks and restored hosts."""

    chance = 0.6
    needs = "Majority"
    # The checkers of the first three need true clocks, and a restored voter never votes again.
    excludes = ("Expiry", "Rate", "Schedule", "Exclusive")

    @staticmethod
    def draw(dice, scenario):
        hosts = [*scenario["hosts"]]
        for fault in dice.sample(["one_way", "bridge", "freeze", "clock", "restore"], 3):
            at = dice.uniform(1, SPAN_S - 10)
            host, other = dice.sample(hosts, 2)
            seconds = dice.choice([3, 12, 30, 45])
            if fault == "freeze":
                _add(scenario, at, fault, host, seconds)
            elif fault == "restore":
                _add(scenario, at - dice.uniform(0, at), "back_up", host)
                _add(scenario, at, fault, host)
            else:
                argument = {
                    "one_way": dice.random() < 0.5,
                    "bridge": other,
                    "clock": dice.choice([-CLOCK_ERROR_S_MAX, -40, 40, CLOCK_ERROR_S_MAX]),
                }
                _add(scenario, at, fault, host, argument[fault])
                _add(scenario, at + seconds, "heal", host)
        return True

    def set_up(self):
        #: The number of the fault, by the host whose clock is wrong, or that has been restored.
        self._clocks = {}
        self._restores = {}
        # A restored host whose clock is behind would park the creation of younger swarms.
        self.world.warm_up_s = CLOCK_ERROR_S_MAX

    def one_way(self, host, is_mute):
        """Drop what a host sends, or else what it receives."""
        others = self.world.others(host)
        self.world.note_cut("one_way", host, others)
        source, target = (host, others) if is_mute else (others, host)
        self.world.cluster.link(source, target, silent=True, one_way=True)

    def bridge(self, host, other):
        if other in self.world.cluster.names:
            self.world.note_cut("bridge", host, [other])
            self.world.cluster.link(host, other, silent=True)

    def clock(self, host, offset_s):
        self._clocks[host] = self.world.note_fault("clock", [host], offset_s=offset_s)
        self.world.cluster.skew(host, offset_s)

    def heal(self, _=""):
        while self._clocks:
            host, number = self._clocks.popitem()
            self.world.cluster.skew(host, 0)
            self.world.note("healed", id=number)

    def freeze(self, host, seconds):
        """Let a node and its async programs stand still. A later fault waits for the thaw."""
        world = self.world
        if not world.is_awake(host):
            return
        number = world.note_fault("freeze", [host])
        world.frozen_hosts.add(host)

        async def stand_still(*_):
            time.sleep(seconds)  # noqa: ASYNC251 - it must block the event loop

        def hold_node():
            world.cluster._thread(host).call(stand_still)
            world.frozen_hosts.discard(host)
            world.note("healed", id=number)

        threading.Thread(target=hold_node, daemon=True).start()
        for process in world.cluster._processes.get(host, ()):
            if process._portal is not None:
                process._portal.start_task_soon(stand_still)

    def _backup_of(self, host):
        return self.world.ledger.folder / f"backup-{host}"

    def back_up(self, host):
        if self.world.is_awake(host):
            self.world.people[host].session.ask("backup", file=str(self._backup_of(host)))

    def restore(self, host):
        world = self.world
        if not self._backup_of(host).exists():
            return
        world.kill(host)
        self._restores[host] = world.note_fault("restore", [host])
        home = world.cluster.home(host)
        shutil.rmtree(home)
        # The command runs on the host, and so reads its clock.
        with patch.object(THREAD_OFFSET, "ms", world.cluster._skews_ms.get(host, 0)):
            code, envelope = run_command(home, "restore", self._backup_of(host), "--json")
        assert code == 0, envelope
        world.start(host)

    def tend(self):
        """
        Restart a host once it has recovered.

        A real node sees that the process of a claim has died. Here the process lives on, so the
        cluster ends such claims at a restart, and misses those that come back from the peers.
        """
        world = self.world
        for host in filter(world.is_awake, [*self._restores]):
            if not (world.frozen_hosts or world.people[host].session.ask("status")["blocked"]):
                world.kill(host)
                world.start(host)
                world.note("healed", id=self._restores.pop(host))

    def wind_down(self):
        self.heal()


class Outage(Feature):
    """From some time on, one host is dead or cut off, and no other fault remains."""

    chance = 0.5
    needs = "Majority"
    # An exclusive task waits for its holder.
    excludes = ("Exclusive",)

    @staticmethod
    def draw(dice, scenario):
        at = dice.uniform(SPAN_S / 4, SPAN_S)
        absent = dice.choice([host for host in scenario["hosts"] if host != FOUNDER])
        scenario["events"] = [
            event
            for event in scenario["events"]
            if event["at"] < at or "key" in event or event["act"] == "webhook"
        ]
        _add(scenario, at, "heal", absent)
        for host in scenario["hosts"]:
            _add(scenario, at, "start", host)
        _add(scenario, at + dice.uniform(4, 12), dice.choice(["kill", "split", "silence"]), absent)
        return True

    def has_lasting_fault(self):
        return True
