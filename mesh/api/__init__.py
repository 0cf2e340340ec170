"""
Interfaces to the operations: Unix socket, HTTP, MCP, the Python SDK and the bridge.

People, coding agents and programs each need another way to reach a node, but must meet the same
rules. An interface parses a request, identifies the caller, performs an operation from the registry
in `mesh.operations` and encodes the result, so every interface behaves alike. The SDK and the
bridge also have rules of their own.

The interfaces:

- `socket` is the Unix socket, through which this machine's commands and programs call the node.
- `http` has the HTTP API and the web UI.
- `mcp` offers tools to coding agents.
- `sdk` is the Python SDK, which also runs loops, batches and steps in the caller's process.
- `bridge` shares a task list with Claude Flow.
- `calls` applies the limits that the servers share.
- `offline` performs an operation while the node is stopped.

A node inside a program:

- `embedded` has `open_node`, which runs a node on the program's own trio event loop.
- `own_node` has `init` and `join`, which also serve asyncio and synchronous code.
- `node_thread` runs their node on a thread, where the rest of the program cannot block it.
- `joining` splits a text into tickets and undoes a failed join, also for `mesh join`, which reads
  its ticket in `cli.commands.join`.
- `nearby_join` gets a ticket from a member on the local network, also for `mesh join`.
- `connection_warnings` warns the program when its node has lost a relay or all of its peers.
- `settings` has the table of a node's settings, and reads `config.toml`, also for `mesh up`.
- `background` lists a node's background services and restarts one that fails, also for `mesh up`.
"""
