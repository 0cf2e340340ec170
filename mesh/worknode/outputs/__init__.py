"""
The files of tasks.

- `files`: what the log knows of a file. `file_index` finds those records by content.
- `result_logs`: the attempt logs that only repeat a result, and so are not stored twice.
"""
