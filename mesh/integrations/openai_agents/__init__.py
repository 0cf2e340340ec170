"""
`MeshRunner`: the model requests and tool calls of the OpenAI Agents SDK, as steps.

The SDK has no hook around either call. And an agent that serves as a tool is out of reach: it
inherits only the `RunConfig`. So the runner adds two hooks to that configuration, which see each
model just before its request. They wrap the model's methods, and a request wraps the tools that it
offers. Outside a run of `MeshRunner`, those wrappers only pass their calls on.

Models and tools are wrapped in place. Copies would miss the agents behind `as_tool`, and
`result.last_agent` would not be the user's agent.

| Module | Job |
| --- | --- |
| `runner` | The entry points, the hooks in the configuration, and the event loop of `run_sync` |
| `turns` | The run and the request that the calling code belongs to |
| `models` | Requests as steps, also streamed ones |
| `meter` | The cost of a request, from the provider's own response |
| `tools` | Tool calls as steps, and the tools that are refused |
"""

from mesh.integrations.versions import require_version

require_version("openai-agents")

# ruff: noqa: E402 - an old framework may lack the names that the runner imports
from mesh.integrations.openai_agents.runner import MeshRunner

__all__ = ["MeshRunner"]
