"""A task's branch, its change, and the message with which the change lands."""
