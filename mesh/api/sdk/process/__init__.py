"""
What the SDK does in the user's process, whose threads, event loops and signals it must not disturb.

- `helpers` runs background tasks, and masks the secrets in a call.
- `portals` has the event loop of a session without `await`.
- `job_threads` runs synchronous handlers.
- `pools` lets the workers of a pool know that they lack a task's context.
- `termination` ends `serve` on SIGTERM. `signal_actions` reads and restores that signal's action,
  also if C code has set it.
- `context_managers` has a `contextmanager` that leaves a program's frozen errors as they are.
"""
