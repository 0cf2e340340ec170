"""
What a swarm does while its machines are apart.

- `when_apart` keeps the notes on absent members that `when_apart=share` needs.
- `majority_setting` names a swarm's hosts, and guards that list.
- `majority` waits until most of those hosts have a claim or a step.
- `host_lists` hands what a majority of hosts stores on to the next list, for `once` steps.
  `restored_hosts` notes what the only host may have lost.
"""
