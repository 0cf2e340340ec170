"""A lander whose check is not the workers'."""

from __future__ import annotations

from random import Random

#: It runs the same scripted program, so that all other invariants hold as they are.
OTHER = "quick/check"


class OtherChecks:
    def __init__(self, night):
        self.night = night
        self.is_drawn = Random(f"{night.seed} other-checks").random() < 0.5
        self.is_drawn &= not (night.project.is_drawn or night.setup.is_drawn)

    def lander(self, arguments):
        """Return the arguments of `mesh land`."""
        return [OTHER if word == "check" and self.is_drawn else word for word in arguments]

    def audit(self, view):
        receipt = view["landing"] and view["landing"]["receipt"]
        # A change of the project's check also sets it apart from that of running tasks.
        if not receipt or (self.night.project.is_drawn and self.night.project.change):
            return
        night, both = self.night, (f"`{OTHER}`", "`check`")
        differs = self.is_drawn and receipt["by"].startswith("lander")
        flags = [flag["message"] for flag in view["flags"] if flag["code"] == "check_differs"]
        if [all(command in flag for command in both) for flag in flags] != [True] * differs:
            night.violate("only a landing under another check is flagged, with both", view["id"])
        said = (line for line in night.trace if "a.land" in line and "warning" in line)
        if differs and not any(all(command in line for command in both) for line in said):
            night.violate("a lander with another check warns", view["id"])
