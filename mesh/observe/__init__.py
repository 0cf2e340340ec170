"""
Observability: the node's log, secret masking, and inspection of other processes.

`logs` writes one JSON line per event to a rotating file, and keeps a repeated event from
flooding it. Secrets must not reach a log or another member: `masking` removes them from command
output, and `redaction` from command lines.

`processes` identifies a process in a way that survives the reuse of its id, and reads its resource
use. `process_tree` finds and terminates everything that a command has started.
"""
