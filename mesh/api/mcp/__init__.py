"""
The Model Context Protocol server.

A model reads the description of every tool that it is offered, so a tool for each operation would
crowd its context. The server therefore has a few tools, each of which combines operations and
answers in concise text.

`protocol` declares the tools, and reads and answers the messages of each revision. It keeps no
state and needs no node, so `mesh mcp` can use it while the node is stopped. `tools` performs the
tool calls on a node, and words their results and errors. The HTTP transport is
`mesh.api.http.mcp_http`.
"""
