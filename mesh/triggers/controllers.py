"""The list of controllers, shared by the node and the simulator."""

from __future__ import annotations

from mesh.triggers.control import Controller
from mesh.triggers.escalations import Escalations
from mesh.triggers.triggers import Triggers
from mesh.worknode.store import Store


def controllers_of(store: Store) -> tuple[Controller, ...]:
    """Create the controllers for one store. Call this again when the store is rebuilt."""
    return Triggers(store), Escalations(store)
