"""One attempt in a worktree, from its first commit to its delivery."""
