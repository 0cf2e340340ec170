"""Interfaces to the operations: Unix socket, HTTP, MCP, the Python SDK and the bridge."""
