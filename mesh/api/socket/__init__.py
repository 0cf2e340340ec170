"""The Unix socket server."""
