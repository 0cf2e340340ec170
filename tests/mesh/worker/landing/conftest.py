"""The fixtures of the git tests."""

from tests.mesh.worker.git.conftest import (  # noqa: F401
    _isolated_without_retry_delays,
    nodes,
    origin,
    worker,
)
