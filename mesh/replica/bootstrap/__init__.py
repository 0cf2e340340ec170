"""State transfer to a new member."""
