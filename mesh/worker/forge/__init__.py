"""
Landing through pull requests, and taking tasks from issues.

With `--pull-request`, a lander does not push to the target. It proposes each delivery on a forge,
and follows what CI and people do with it there.

`protocol.Forge` is all that the rest knows of GitHub or Gitea. Every write to a forge can be
repeated: a pull request is found by its branch, a comment by its marker, and a merge names the
commit that it expects. So a crash, a lost response or a second writer duplicates nothing.

- Opening a pull request: `settings` builds the lander's route, and `writer` polls the forge between
  turns. `proposal` ends a turn in a pull request, `branches` names its branch, and `text` writes
  its description.
- Following it: `evidence` reads its state, `decisions` chooses what to do, and `watcher` does that.
  `feedback` is what the agent is told when the work comes back.
- Stacks: `stack_proposal` opens or updates a stacked pull request, and `stack_watcher` reacts when
  the one below changes.
- Issues: `issues` makes tasks of labelled issues, and reports their status in a comment.
- Adapters: `discovery` finds the forge and the token. `github` and `gitea` share `rest`, and send
  their requests through `http`. `github_checks` reads CI, and `github_rules` a branch's rules.
"""
