"""Starting and running the node process."""
