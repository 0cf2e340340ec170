"""What people tell a task's agent, and whose word counts."""
