"""Commands on backups and data directories: `backup`, `restore`, `recover` and `inspect`."""
