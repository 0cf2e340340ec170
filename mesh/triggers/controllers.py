"""The list of controllers, shared by the node and the simulator."""

from __future__ import annotations

from mesh.triggers.control import Controller
from mesh.triggers.escalations import Escalations
from mesh.triggers.triggers import Triggers
from mesh.worknode.state.store import Store


def controllers_of(store: Store) -> tuple[Controller, ...]:
    """Create the trigger and escalation controllers for a store; repeat this if it is rebuilt."""
    return Triggers(store), Escalations(store)
