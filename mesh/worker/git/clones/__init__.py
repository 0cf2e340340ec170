"""Running git in a clone, and reading the clone without a worktree."""
