"""The commands with which people assign, pause, cancel and reopen tasks."""
