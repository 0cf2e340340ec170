"""The fixtures of the SDK's tests."""

from tests.mesh.api.sdk.conftest import jobs, m, node_home  # noqa: F401
