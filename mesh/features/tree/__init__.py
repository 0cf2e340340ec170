"""Create, show, update and move Worknodes."""
