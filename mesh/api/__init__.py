"""
Interfaces to the operations: Unix socket, HTTP, MCP, the Python SDK and the bridge.

An interface parses a request, identifies the caller, performs an operation from the registry in
`mesh.operations` and encodes the result, so every interface behaves alike. The SDK also runs loops,
batches and steps in the caller's process. `calls` applies the limits that the servers share.
`offline` performs an operation while the node is stopped.
"""
