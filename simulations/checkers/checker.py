"""The base class of checkers: a name, a count of checks, and violation reporting."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, NoReturn

from attrs import define

from simulations.watch import Violation, Watcher

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World


@define(eq=False)
class Checker(Watcher):
    """
    The base class of watchers that verify one invariant on the honest hosts of a simulation.

    `checks` counts the checks that could have failed, so a run can report after which injected
    faults the invariant was really tested. A checker that checked nothing has proved nothing.
    """

    NAME: ClassVar[str] = ""

    world: World
    checks: int = 0

    def fail(self, host: Host, message: str) -> NoReturn:
        """Raise a `Violation` of this checker's invariant on *host*."""
        raise Violation(self.NAME, host.name, f"{message} (at {self.world.now_s:.3f} s)")

    def require(self, host: Host, message: str, *, that: bool) -> None:
        """Count an invariant check, and raise `Violation` with *message* if *that* is false."""
        self.checks += 1
        if not that:
            self.fail(host, message)
