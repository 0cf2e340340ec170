"""`mesh prune`: who may prune and when, what a person sees, and the daily pruning."""
