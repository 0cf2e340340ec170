"""
What becomes of the exceptions that a handler or a step raises.

- `failures` decides what an exception means for the task and for the loop.
- `step_errors` stores and rebuilds a step's error, and `step_responses` its HTTP response.
- `classes` finds a class by its stored name.
"""
