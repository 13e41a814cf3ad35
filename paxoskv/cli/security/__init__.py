"""Commands on access: `users`, `roles`, and `certs` with its `authority`."""
