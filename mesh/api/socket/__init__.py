"""The node's Unix socket: its server and its blocking client."""
