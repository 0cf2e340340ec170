"""
What `mesh setup` finds out about a repository.

`proposal` derives the set-up command, the check and the hosts from the files of one commit, without
running any of them, and `survey` adds the other `parts` and the `steps` of its `ci`, and lists the
`omissions`. `server` finds the target and its protection. A proposal is only a guess, so
`mesh setup` then runs it as a lander will; `diagnosis` explains a failure, `dropped` remembers the
steps that failed, and `draft` asks the agent for a better proposal.
"""
