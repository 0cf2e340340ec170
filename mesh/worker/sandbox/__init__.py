"""
Confinement: a command gets the authority of its task, and no more.

A coding agent runs commands that nobody has read. Unconfined, they have the user's files, logins
and network, and all rights of the node.

A `Sandbox` applies this machine's `Policy`. For each command it opens a cell that has:

    files     the system, the programs on PATH, the worktree and a cache     `mounts`, `logins`
    a login   a copy of the agent's access token, which is renewed outside  `lender`
    git       a private git directory; only the task's branch is taken back  `git_view`
    the node  a socket of its own, which acts as a token for the task        `node_socket`
    network   none, except listed hosts through a proxy in the worker        `hosts`, `proxy`

`bubblewrap` enforces that. `wrapper` hands the same socket and the paths to another tool, and
`srt` to sandbox-runtime. `setup` tries the result before a task is claimed.

The other files, by subject:

- Starting: `policy` has the clone's settings, and `setup` builds the sandbox from them. `sandbox`
  has what the three ways to confine a command share.
- Files: `visibility` decides which paths and variables a command gets. `installations` finds what
  the programs on PATH need, and `layout` a worktree's git data.
- Logins: `errands` runs an agent's own program for a request about the user's account.
- Toolchains: `toolchains` lists what each needs, and `settings_files` writes their settings without
  the user's tokens. `versions` warns if a confined command would get another version.
- Network: `registries` resolves host sets such as `@npm`. `launcher` opens the cell's `ports` from
  inside, and `relay` has the threads that serve a cell's sockets.
"""
