"""
What a run has spent, as the responses of its providers tell.

- `responses` finds the calls in a response, and `spending` adds them up.
- `response_fields` reads any client's objects, and `response_streams` joins a stream's events.
- `reported_costs` reads a stated cost, `usage_readers` the counts, and `unread_usage` the rest.
"""
