"""
Landing through pull requests, and taking tasks from issues.

`protocol.Forge` is all that the rest knows of GitHub or Gitea. Every write to a forge can be
repeated: a pull request is found by its branch, a comment by its marker, and a merge names the
commit that it expects. So a crash, a lost response or a second writer duplicates nothing.
"""
