"""Revoke grants, adopt orphaned writes and rotate keys."""
