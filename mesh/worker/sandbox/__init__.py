"""
Confinement: a command gets the authority of its task, and no more.

A `Sandbox` applies this machine's `Policy`. For each command it opens a cell that has:

    files     the system, the programs on PATH, the worktree and a cache     `mounts`, `logins`
    a login   a copy of the agent's access token, which is renewed outside  `lender`
    git       a private git directory; only the task's branch is taken back  `git_view`
    the node  a socket of its own, which acts as a token for the task        `node_socket`
    network   none, except listed hosts through a proxy in the worker        `hosts`, `proxy`

`bubblewrap` enforces that. `wrapper` hands the same socket and the paths to another tool, and
`srt` to sandbox-runtime. `start_test` tries the result before a task is claimed.
"""
