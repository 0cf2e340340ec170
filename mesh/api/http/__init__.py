"""
The HTTP interface: the API for programs, and the web UI.

One application (`app`) serves both the node's Unix socket, where the caller is the owner, and TCP
(`listener`), where `auth` requires a token and rejects requests from other web origins. Every API
route calls operations from the registry, which authorize the caller.
"""
