"""Hooks, MCP over standard I/O, and configuration files for coding agents."""
