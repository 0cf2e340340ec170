"""
What a run emits, and how a web application passes that on.

- `emitting` has `task.emit`, and `revisions` takes a rejected reply out of a stream.
- `stream_responses` has `m.stream_response`, and `stream_events` its events.
"""
