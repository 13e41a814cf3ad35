"""Commands on backups and data directories: `backup`, `restore`, `recover` and `inspect`.

`failures` explains what is wrong with a file or a directory.
"""
