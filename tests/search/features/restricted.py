"""
A host that has only the swarm, and a guest whose rights end twice in the middle of a run.

The guest is invited for an empty part of the swarm. A grant on the rest expires during its first
task. It gets another one, and is revoked during its second task. With a limit on the root,
both need a full reader's yes for each task.
"""

from __future__ import annotations

from contextlib import suppress

import mesh
from mesh.worknode.syntax.text import id_bytes
from tests.restricted.refusals import noting_refusals
from tests.search.features import Feature, event_of
from tests.search.layout import FOUNDER, SWARM

HOST = "b"
GUEST = "guest"
SPARE = f"{SWARM}/Spare"
#: How long the guest goes on after its revocation. Its longest step is over by then.
LINGER_S = 7
#: With a limit on the root, both machines need a full reader's yes for each task.
LIMITS_ABOVE = ("", "rate", "budget")


class Restricted(Feature):
    chance = 0.15
    #: Their work lies outside the swarm.
    excludes = ("Families", "Shop", "Orders")

    @staticmethod
    def draw(dice, scenario):
        scenario["restricted"] = [HOST]
        expiry_s = dice.randint(2, 6)
        at = expiry_s + dice.uniform(7, 11)
        scenario["events"] += [
            event_of(at, "grant_again", FOUNDER),
            event_of(at := at + dice.uniform(1.5, 6), "revoke_guest", FOUNDER),
            event_of(at + LINGER_S, "stop_guest", FOUNDER),
        ]
        programs = [[["step", dice.choice([1, 3])] for _ in range(6)] for _ in range(2)]
        return {
            "expiry_s": expiry_s,
            "programs": programs,
            "role": dice.choice(["worker", "runner"]),
            "limit_above": LIMITS_ABOVE[scenario["seed"] % len(LIMITS_ABOVE)],
        }

    def set_up(self):
        world = self.world
        swarm = (id_bytes(world.founder.show(SWARM).id),)
        host = bytes.fromhex(world.people[HOST].session.ask("status")["node_id"])
        self._fault: int | None = None
        self._is_revoked = False

        def is_outside(author, draft, origins):
            return author == host and not all(origins.is_within(op.node, swarm) for op in draft)

        self._refusals = world.stack.enter_context(noting_refusals(is_outside))
        # Neither is ever reached.
        if self.settings.get("limit_above") == "rate":
            world.founder.set_rate("/", "1000/1s")
        elif self.settings.get("limit_above") == "budget":
            world.founder.set_budget("/", cost=1_000_000)
        world.founder.create("Spare", kind="swarm", under=SWARM)

    def begin(self):
        # Only now, so that no other feature makes the guest a voter or a host.
        self.world.invite_guest(GUEST, under=SPARE, role=self.settings["role"], region=GUEST)
        self._grant(ttl=f"{self.settings['expiry_s'] + 5}s")
        # A node gives its tasks back 3 s before the end. The checkers treat that as a revocation.
        notice = {"t": self.world.ledger.now() + self.settings["expiry_s"] + 2, "is_expiry": True}
        self._fault = self.world.note_fault("revoke", hosts=[GUEST], **notice)
        self.world.cluster.sleep(1)
        self._give_task(0)

    def prepare(self, task):
        if task.key.startswith("G"):
            task.options["set"]["region"] = GUEST

    def _grant(self, **options):
        self.world.founder.ask("grant", who=GUEST, on=SWARM, role=self.settings["role"], **options)

    def _give_task(self, number):
        self.world.create({"key": f"G{number}", "program": self.settings["programs"][number]})

    def _can_grant(self):
        """A founder that has been restored writes nothing until it has heard from its peers."""
        world = self.world
        return world.is_awake(FOUNDER) and not world.founder.ask("status")["blocked"]

    def grant_again(self, _):
        if self._can_grant() and self._fault is not None:
            self._grant()
            self.world.note("healed", id=self._fault)
            self._give_task(1)
            self._fault = None

    def revoke_guest(self, _):
        if self._can_grant() and not self._is_revoked:
            self._fault = self._fault or self.world.note_fault("revoke", hosts=[GUEST])
            self.world.founder.ask("revoke", who=GUEST, yes=True)
            self._is_revoked = True

    def stop_guest(self, _):
        if self._is_revoked and self._fault is not None:
            self.world.remove_guest(GUEST)
            self.world.note("healed", id=self._fault)
            self._fault = None

    def wind_down(self):
        self.revoke_guest(FOUNDER)
        if self._fault is not None:
            self.world.cluster.sleep(LINGER_S)
        self.stop_guest(FOUNDER)

    def read_back(self):
        world = self.world
        for refusal in self._refusals:
            world.note("refused_write", host=HOST, text=refusal)
        for task in world.ids.values():
            with suppress(mesh.NotFound):
                for attempt in world.founder.show(task).get("attempts", ()):
                    if attempt["outcome"] == "failed":
                        world.note("failed_attempt", task=task, text=str(attempt))
