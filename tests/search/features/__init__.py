"""The features that a scenario may have. A new module of this package needs no entry."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar

from attrs import define, field

if TYPE_CHECKING:
    from tests.judging.programs import Job
    from tests.search.scenarios import Event, Scenario
    from tests.search.world import World

#: By name, in the order in which their methods are called. That is the order of their definitions,
#: so a new import of one feature's module by another can change the scenarios of existing seeds.
FEATURES: dict[str, type[Feature]] = {}


def event_of(at: float, act: str, host: str, *arguments: Any) -> Event:
    """Return the event that calls the method *act* of the world or of a feature."""
    return {"at": round(at, 2), "act": act, "host": host, "arguments": list(arguments)}


@define
class NewTask:
    """A task that is about to be created with *options*. The ledger gets its *facts*."""

    job: Job
    options: dict[str, Any]
    facts: dict[str, Any] = field(factory=dict)
    #: Creates it in place of `m.create`, and returns its id.
    create: Callable[[NewTask], str] | None = None

    @property
    def key(self) -> str:
        return self.job["key"]


class Feature:
    """One feature in one world, with the *settings* that `draw` has returned."""

    #: The share of the scenarios that have the feature.
    chance: ClassVar[float]
    #: A scenario has it only beside this feature.
    needs: ClassVar[str | None] = None
    #: A scenario that has it lacks these features.
    excludes: ClassVar[tuple[str, ...]] = ()

    def __init_subclass__(cls) -> None:
        FEATURES[cls.__name__] = cls

    def __init__(self, world: World, settings: Any) -> None:
        self.world = world
        self.settings = settings

    @staticmethod
    def draw(dice: Random, scenario: Scenario) -> Any:
        """Return the settings, as JSON. This may also change the tasks and the events."""
        raise NotImplementedError

    def set_up(self) -> None:
        """Prepare the mesh, before the workers start."""

    def program(self, host: str) -> Callable[[Any], Any] | None:
        """Return a further program for a host, which starts and dies with its worker."""
        return None

    def begin(self) -> None:
        """Act at the scenario's time 0, before its tasks are created."""

    def prepare(self, task: NewTask) -> None:
        """Change one of the scenario's tasks."""

    def tend(self) -> None:
        """Act before each event, and then every few seconds until the tasks have ended."""

    def has_lasting_fault(self) -> bool:
        """Whether the last fault lasts until the founder's side has finished what it can."""
        return False

    def wind_down(self) -> None:
        """Lift what would keep the tasks from ending."""

    def read_back(self) -> None:
        """Note what a checker needs of the final state."""


for _module in pkgutil.iter_modules(__path__):
    importlib.import_module(f"{__name__}.{_module.name}")
