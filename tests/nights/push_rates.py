"""`--push-rate`, and a server without atomic pushes."""

from __future__ import annotations

from random import Random

WINDOW_S = 60
#: How long a delivery may read `push_rate` although no clone has used up its pushes.
_STALE_S_MAX = 70


class PushRates:
    """
    Attributes:
        rate: The pushes a minute of each clone; 0 for no limit.
        pushes: When the server has received a push, by machine.
    """

    def __init__(self, night):
        random, has_server = Random(f"{night.seed} push-rates"), night.options.route != "mesh"
        self.night, self.pushes = night, {}
        self.rate = random.choice((0, 0, 0, 0, 2, 3, 6, 6)) * has_server
        self.lacks_atomic = random.random() < 0.2 and has_server

    def furnish(self):
        if self.lacks_atomic:
            self.night.git(self.night.origin, "config", "receive.advertiseAtomic", "false")
            self.night.log("night", "the server has no atomic pushes")

    def command(self, arguments):
        is_wanted = self.rate and "--checks" not in arguments
        return [arguments[0], *["--push-rate", str(self.rate)] * bool(is_wanted), *arguments[1:]]

    def note(self, machine, argv, result):
        """Judge a `git push` that has run. Git itself may have held it back."""
        lines = [line for line in result.output.splitlines() if "\t" in line]
        if "--dry-run" in argv or all("\t[rejected]" in line for line in lines):
            return
        self.pushes.setdefault(machine.name, []).append(self.night.clock.now())
        if self.rate and self._used(machine.name, WINDOW_S) > self.rate:
            detail = f"{machine.name} at {self.pushes[machine.name][-self.rate - 1 :]}"
            self.night.violate("no minute has more pushes than the rate", detail)

    def _used(self, name, span_s):
        return sum(self.night.clock.now() - at_s < span_s for at_s in self.pushes.get(name, ()))

    @property
    def is_reached(self):
        """Whether a clone has had to wait in the last seconds, as far as the server can tell."""
        return any(0 < self.rate <= self._used(name, WINDOW_S + 5) for name in self.pushes)

    def suspicions(self, codes):
        for task, code in codes.items():
            if code == "push_rate" and not (self.is_reached or self.night.faults_left):
                yield ("a wait for the push rate is true", task), _STALE_S_MAX
