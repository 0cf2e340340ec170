"""Recovery of damaged or re-keyed homes."""
