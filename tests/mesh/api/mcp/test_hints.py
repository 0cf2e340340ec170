"""A client learns which tools may overwrite or end something."""

from tests.mesh.api.mcp.test_protocol import request, result


def test_the_tools_that_change_a_task_are_marked_as_destructive():
    tools = result(request("tools/list"))["tools"]
    marked = {tool["name"] for tool in tools if tool["annotations"]["destructiveHint"]}
    assert marked == {"update", "finish"}
