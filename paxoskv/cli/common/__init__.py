"""What all commands share. Nothing here imports a command.

- Input: `options`, `envfiles`, `hints` (suggestions after a typo).
- Running: `runner`, `signals`, `member_changes` (waits for a change of members).
- Output: `output`, `progress`, `atomic_files`, `failures` (errors and exit codes).
"""
