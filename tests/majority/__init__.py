"""A swarm with hosts on clusters in virtual time, judged by what the handlers saw."""
