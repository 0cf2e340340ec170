"""Tenants, locks and groups on clusters in virtual time, judged by what the handlers saw."""
