"""
One call of a handler, from its claim to its outcome.

- `serving` calls a handler for many tasks at once.
- `run` drives the attempt, and has the table of a run's states. `settlement` reports its outcome.
- `interruption` decides how async code is cancelled, under trio and under asyncio.
- `wind_down` says how a run ends at a used-up budget or after SIGTERM, without being cancelled.
- `doorbell` wakes a `receive` at a message, and `lingering` lets it keep its run.
- `progress_reports` sends the values of `task.report`.
- `trace` writes and reads the run's log.
- `observer` describes a run to telemetry, and `spans` gives OpenTelemetry the creations, runs and
  steps.
- `handler_context` knows to which handler or block the calling code belongs.
"""
