"""From a reported result to a completed, failed or rejected task."""
