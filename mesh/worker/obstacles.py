"""
What keeps a delivery from landing, as an error class.

Any `MeshError` that ends a try becomes the delivery's wait: its `code` is the wait's, and a person
is needed unless it is `retryable`. A `LandingError` also says how the lander is to try again.
"""

from __future__ import annotations

from typing import ClassVar

from mesh.core.errors import LocalError, MeshError
from mesh.worker.machine import MachineTrouble


class LandingError(MeshError):
    """A mixin for the errors that have a code of their own as waits."""

    #: Every delivery would meet it, so one of them tries for all.
    is_shared: ClassVar[bool] = False
    #: The class whose code a command exits with, if scripts know only that one.
    exits_as: ClassVar[type[MeshError] | None] = None


class LanderFailed(LandingError, LocalError):
    """The lander's own machine is in trouble, as with a full disk."""

    code = "lander_failed"
    is_shared = True
    exits_as = LocalError


def as_mesh_error(error: MeshError | OSError) -> MeshError:
    """Return *error*, or LanderFailed if it is the machine's."""
    if isinstance(error, MeshError) and not isinstance(error, MachineTrouble):
        return error
    hint = error.hint if isinstance(error, MeshError) else ""
    return LanderFailed(f"the lander failed: {error}", hint=hint or "check its machine's disk")


def with_general_code(error: MeshError) -> MeshError:
    """Return *error* as a command reports it."""
    general = error.exits_as if isinstance(error, LandingError) else None
    return error if general is None else general(error.message, hint=error.hint)
