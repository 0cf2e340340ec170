"""`mesh setup` for a repository: `plan` changes nothing, `run` asks and acts, `trial` tests it."""
