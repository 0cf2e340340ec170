"""The work queue: offer, claim, release and finish tasks."""
