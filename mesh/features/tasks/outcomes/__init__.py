"""What a run leaves behind: its result, its change, or the reason to run again."""
