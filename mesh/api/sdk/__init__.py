"""
The Python SDK, with the same methods for an embedded node, a node's socket and a SQLite file.

A handler runs in the user's process, where the node can neither stop it nor see its exceptions. So
the SDK does more than wrap operations: it claims tasks, interrupts a handler whose run must end,
and reports the outcome, by the rules of `mesh.runs`. After a retry a handler starts again from its
first line, so *steps* store the results that must not be paid for twice.

The modules at this level have the names that programs use, and what those share:

- `connection` has `connect`, and reconnects while a node restarts.
- `session` acts as one agent, and `state` is what a session keeps in memory.
- `verbs` has the operations as methods, and `documents` has the objects that they return.
  `question_type` declares a listed question for type checkers.
- `blocking` and the generated `blocking_verbs` offer a session without `await`.
- `link` is what the other modules need from a session.
- `errors` has the SDK's exceptions, and converts a node's errors.
- `events` is a resumable event stream, and `streaming` has `m.stream`.
- `mapping` has `m.map`, and the keys by which a repeated call finds the same tasks. `reruns` has
  those of `by_input`, and warns of what earlier maps have left.
- `results` waits for tasks to end, and reads their results.
- `values` converts inputs and results to JSON, and `signatures` reads the user's functions.
- `work` has `m.work()`, and the task object that a block or a handler gets. `current` has
  `current_task`, and `log_fields` names the run in a log record.
- `journal` lets a framework keep its own records among the steps.

The packages:

- `app` has `mesh.App`, its handlers and `mesh.step`, as a layer on the rest.
- `loops` takes tasks, and `runs` calls a handler for each.
- `steps` has the kinds of step, and `replay` the rules by which a later run knows a call again.
- `typed` restores values with a declared type, and `typed_inputs` finds the tasks that have such an
  input already.
- `raised` has what becomes of a handler's exceptions.
- `usage` counts what a run has spent, and `streams` has what it emits.
- `process` has what touches the user's process: threads, event loops and signals.
- `sqlite` implements the task methods on a file, without a node.
"""
