"""`mesh work` and `mesh gate check`: run a command for each task."""
