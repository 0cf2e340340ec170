"""Plans, gates and quotas."""
