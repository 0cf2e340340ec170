"""
What `mesh setup` finds out about a repository.

`proposal` derives the set-up command, the check and the hosts from the files of one commit, without
running any of them. `server` finds the target and its protection. A proposal is only a guess, so
`mesh setup` then runs it as a lander will.
"""
