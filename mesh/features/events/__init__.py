"""Event streams and filters."""
