"""Commands on backups and data directories: `backup`, `restore`, `recover` and `inspect`.

`error_messages` opens a backup, and explains what is wrong with a file or a directory. `standard_streams` lets a
backup pass through a pipe.
"""
