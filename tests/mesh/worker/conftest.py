"""The worker's journeys use the same machines as those of the other commands."""

from tests.cli.conftest import founded, fresh, machine, running

__all__ = ["founded", "fresh", "machine", "running"]
