"""Hand-written commands, one module per group. Each is imported only when its command runs."""
