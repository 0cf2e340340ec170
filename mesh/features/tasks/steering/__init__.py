"""
What people tell a task's agent, and whose word counts.

A person may correct a task while it runs on another machine, and the correction may arrive late. A
timestamp cannot tell whether the agent has seen it, so each run records the corrections that it was
given. Agents write to tasks too, so the rules here also ask who wrote a text or an answer.

- `instructions` decides what counts as a correction, and which corrections a run has not seen.
- `steering` gives a worker the new corrections, and refuses an agent's own `mesh done` while the
  worker has one to pass on.
- `answers` records an answer, which resumes the task without using an attempt.
- `step_questions` decides what the answers to `task.confirm` and other step questions amount to,
  also if they conflict or come late.
- `trust` has the rule of `mesh work --trust`: take a task only if trusted people wrote its
  instructions.
"""
