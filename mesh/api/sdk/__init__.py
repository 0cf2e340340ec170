"""
The Python SDK, with the same methods for an embedded node, a node's socket and a SQLite file.

A handler runs in the user's process, where the node can neither stop it nor see its exceptions. So
the SDK does more than wrap operations: it claims tasks, interrupts a handler whose run must end,
and reports the outcome, by the rules of `mesh.runs`. After a retry a handler starts again from its
first line, so *steps* store the results that must not be paid for twice.

Sessions:

- `connection` has `connect`, and reconnects while a node restarts.
- `session` acts as one agent, and `state` is what a session keeps in memory.
- `verbs` has the operations as methods, and `documents` has the objects that they return.
  `question_type` declares a listed question for type checkers.
- `errors` has the SDK's exceptions, and converts a node's errors.
- `events` is a resumable event stream.
- `blocking` and the generated `blocking_verbs` offer a session without `await`, on an event loop
  from `portals`.
- `link` is what the other modules need from a session.
- `context_managers` has a `contextmanager` that leaves a program's frozen errors as they are.
- `helpers` runs background tasks, and masks the secrets in a call.
- `sqlite` implements the task methods on a file, without a node.

Submitting tasks:

- `mapping` has `m.map`, and the keys by which a repeated call finds the same tasks.
- `reruns` has the keys of `by_input`, and warns of what earlier maps have left.
- `results` waits for tasks to end, and reads their results.
- `values` converts inputs and results to JSON, and `typed` restores those with a declared type.
- `signatures` reads the user's functions, whose annotations may be unresolved.

Applications:

- `app` has `mesh.App`, its handlers and `mesh.step`, as a layer on the modules below.
  `step_bodies` lets `task.step` recognize such a step.

Taking tasks:

- `work` has `m.work()`, and the task object that a block or a handler gets.
- `serving` calls a handler for many tasks at once, and `termination` ends it on SIGTERM.
  `job_threads` runs its synchronous handlers.
  `signal_actions` reads and restores that signal's action, also if C code has set it.
- `loop` takes tasks for both, and slows or pauses as the pacer decides.
- `loop_status` tells the node of a loop's jobs and running steps, and that it is not frozen.
- `node_waits` repeats a loop's calls while its node cannot write.
- `queues` waits for tasks in the node, or polls where that is not possible.
- `claims` watches a session's claims, and tells their runs of any news.

One run:

- `run` drives the attempt, and reports its outcome.
- `interruption` decides how async code is cancelled, under trio and under asyncio.
- `failures` decides what an exception means for the task and for the loop.
- `responses` finds the calls in a provider's response, and `spending` adds them up.
  `response_fields` reads any client's objects, and `response_streams` joins a stream's events.
  `reported_costs` reads a stated cost, `usage_readers` the counts, and `unread_usage` the rest.
- `trace` writes and reads the run's log.
- `emitting` has `task.emit`, and `streaming` has `m.stream`. `revisions` takes a rejected reply out
  of a stream. `stream_responses` has `m.stream_response`, and `stream_events` its events.
- `observer` describes a run to telemetry: `spans` gives OpenTelemetry the creations, runs and
  steps, and `log_fields` names the run in a log record.
- `handler_context` knows to which handler or block the calling code belongs.
- `current` has `current_task`, which gives that code the task in a form that it can call.

Steps:

- `steps` returns a step's stored result, or else computes and stores it.
- `replay` has the rules by which a later run knows a call again.
- `step_errors` stores and rebuilds a step's error, and `step_responses` its HTTP response.
  `classes` finds a class by its stored name.
- `step_holds` asks a person about a refused task that was begun without strict replay.
- `step_questions` has `task.ask` and `task.confirm`, and `step_maps` has `task.map`.
- `step_waits` has `task.sleep` and `task.receive`, and `step_restarts` has `task.restart`.
  `doorbell` wakes a `receive` at a message, and `lingering` lets it keep its run.
- `step_once` wraps the function of a step that runs at most once, and `once_texts` words its
  questions.
- `step_points` is where a test may see or interrupt a run.
- `journal` lets a framework keep its own records among the steps.
"""
