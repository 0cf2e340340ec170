"""Moving commits between machines."""
