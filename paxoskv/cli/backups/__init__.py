"""Commands on backups and data directories: `backup`, `restore`, `recover` and `inspect`.

`error_messages` explains what is wrong with a file or a directory.
"""
