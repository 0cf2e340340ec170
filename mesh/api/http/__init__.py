"""
The HTTP interface: the API for programs, and the web UI.

Only the machine's owner can open the node's Unix socket, but other users and foreign web pages can
reach a TCP port. One application serves both, and over TCP its API requires a token. Every API
route authorizes its caller by the specs of operations in the registry.

Connections and callers:

- `app` assembles the application, and has `POST /v1/op/NAME`.
- `listener` accepts TCP connections, and `proxy` relays a connection to the HTTP server.
  `header_inserter` names that connection in each request.
- `admission` refuses calls at a stop and waits for the others. `open_call` says when each one ends.
- `auth` checks the token, rejects other hosts and web origins, and sets the security headers.
- `token_handlers` creates and revokes tokens, and issues the web UI's sign-in codes.
- `request` reads a request's body and caller, and builds the response.
- `repeats` gives a repeated write the response that its client has missed.

Further routes:

- `events` streams responses and server-sent events.
- `files.py` uploads and downloads attached files, and decides which media types are safe.
- `rest` has the routes below `/api/`, for programs that were written for other trackers.
- `mcp_http` serves MCP at `POST /mcp`.
- `openapi` generates the OpenAPI documents from the registry, and `result_schemas` their results.
- `ui` serves the web UI from the folder `files/`, whose entry point is `main.js`.

`metrics` serves `/metrics` and the probes separately, on loopback or with a token.
"""
