"""
Operation specs, argument validation and dispatch, shared by all interfaces.

The command line, HTTP, MCP and the SDK offer the same operations. If each checked arguments and
permissions itself, they would drift apart. So each operation is declared once, in a *spec*, and all
interfaces share the code that checks and performs a call. The handlers are in `mesh.features`.

Declarations:

- `spec` defines what a spec consists of, and `specs` has those of all operations.
- `args` has the type of each operation's arguments. `make generate` writes that file.
- `version` has the constants of the protocol between a node and its local clients.

The path of a call:

- `dispatch` performs a call, and hides redacted secrets in its result.
- `arguments` validates the arguments, and fills in their defaults.
- `empty_limits` refuses an empty value that would widen a right or a worker.
- `access_log` records the call, if that log is turned on.
- `context` gives the handler the node and the caller, and passes its writes through the guards.
- `envelope` wraps the result or the error in JSON, and gives each error its HTTP status.

Callers with limited authority:

- `tokens` stores the hashes of a home's HTTP tokens.
- `revoked_tokens` records their revocations in the log, where a restored node finds them.
- `token_scope` decides which operations a token may call, and which items it may touch.
- `attempt_scope` limits a confined command to reading its project and acting on its own task.

For handlers:

- `shorthands` expands options such as `--label` into field changes.
- `local_time` has the time zone for dates and times that name none.
- `periods` refuses a period that may be meant as months.
- `timeslice` splits a long computation, so that other calls run in between.
- `provisional` lets a rule use a safe substitute for a figure that would take long to compute.
"""
