"""Goals: tasks that an agent breaks down, and that a judge accepts."""
