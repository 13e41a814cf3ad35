"""What all commands share. Nothing here imports a command.

- Input: `options`, `questions`, `stray_env_characters`, `typo_suggestions`.
- Running: `async_runner`, `signals`, `member_change_waits`.
- Output: `output`, `progress`, `atomic_files`, `failures` (errors and exit codes).
- Advice: `asked_cluster`, `directory_commands`, `relayed_advice`, `wildcard_hint`.
"""
