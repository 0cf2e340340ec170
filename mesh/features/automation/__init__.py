"""
Automation: triggers, escalations and questions.

Work that nobody watches must start by itself, and must reach a person when it is stuck. A *trigger*
is a stored rule that creates an item, sends a message or starts a program on a schedule or an
event. An *escalation* notifies a list of recipients, one after another, until it is resolved.
`mesh.triggers` evaluates both without I/O. This package has their commands, and performs their
actions.

Triggers:

- `triggers` validates, adds, tests, pauses and removes triggers.
- `presets` has the built-in templates.
- `schedules` has `m.schedule`, a cron trigger that a program can state again at each start, and
  fires one by hand.
- `revoked_schedules` keeps or stops the handlers' schedules of a member that is being revoked.
- `apps` has the swarms and triggers of a `mesh.App`, and `failure_hooks` begins its `on_failure`.
- `runner` is the loop on each node that performs what is due, for escalations too.
- `ownership` decides who may change a trigger, and whose permissions keep it firing.
- `expiry` pauses the triggers of an ended token. It also releases the claims of agents that have
  lost their permissions.

Reaching people:

- `escalation` sets the recipients, and opens and ends escalations.
- `questions` has `mesh ask` and `mesh answer`. A question stops a task until it is answered.
- `pull_requests` returns a task with the feedback on its pull request, or asks people about it.
"""
