"""
Observability: the node's log, secret masking, and inspection of other processes.

Nodes and workers run unattended, and start commands that they do not control. They must record what
happened without spreading the secrets that a command prints, and must know which processes are
still alive.

`logs` writes one JSON line per event to a rotating file, and keeps a repeated event from flooding
it. Secrets must not reach a log or another member: `masking` removes them from command output, and
`redaction` from command lines. `prose` masks what a task's command sends to the node.

`processes` identifies a process in a way that survives the reuse of its id, and reads its resource
use. `process_tree` finds and terminates everything that a command has started. `process_locks`
shows that a worker in another container is alive, and `limits` raises this process's limit on open
files. `loading` pauses the garbage collector while a program imports its node.
"""
