"""What `mesh doctor` makes of a running node's errors."""

from unittest.mock import Mock

import pytest

from cli.commands import doctor
from mesh.api.socket.client import NodeError


@pytest.mark.parametrize(("code", "status", "count"), [("not_found", 404, 0), ("storage", 500, 1)])
def test_only_a_node_that_has_an_index_can_fail_its_check(code, status, count):
    app = Mock()
    app.call.side_effect = NodeError({"code": code, "message": "no"}, status)
    assert len(list(doctor._index(app))) == count
