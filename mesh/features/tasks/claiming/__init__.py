"""Who may start which task, and the claim that records the start."""
