"""Small modules that several packages share. None of their names is public.

- What differs between Windows and Unix: `systems`.
- Encoding and decoding: `msgpack_encoder`, `untrusted_input`, `durations`, `text_encoding` and `letter_case`.
- Slips in typed text: `input_hints`.
- A node's time and memory: `time_budget`, `memory_budget`, `upload_budget`, `request_budgets` and `gc_tuning`.
- Measuring: `histogram` and `tcp_progress`.
- Starting processes: `python_command` and `launch_method`.
- Advising commands: `command_lines` builds them, and `advice` marks them in a message.
- Reading a user's file within a bound: `small_files`, and `memory_files` for the ssl module.
- Replacing files: `file_replacement`, which uses `draft_names`, `file_modes`, `symbolic_links` and `flushing`.
- Room on a disk: `disk_room` and `temp_directory`.
"""
