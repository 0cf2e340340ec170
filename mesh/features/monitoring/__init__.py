"""How this node does: figures for people and machines, checks, and alerts."""
