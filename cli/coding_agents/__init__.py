"""
Hooks, MCP over standard I/O, and configuration files for coding agents.

A coding agent that a person starts has no worker to connect it to the mesh. Its own settings must
call `mesh`, as a hook and as an MCP server. Those settings belong to the user, so only the mesh's
entries are changed.

- Setting up: `agent_files` lists each agent's files and the entries in them, and `json_edit`
  preserves their formatting. `mesh_command` decides how the entries call `mesh`. `opencode.js` is
  the plugin for OpenCode.
- Running: `hook` is `mesh hook`, which must never hold the agent up. `mcp_stdio` is `mesh mcp`,
  which relays messages to the node.
- Checking: `hook_activity` records when each hook last ran, from which `diagnostics` tells
  `mesh doctor` that an agent ignores its hooks.
"""
