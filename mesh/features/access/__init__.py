"""Roles, revocation and the audit trail."""
