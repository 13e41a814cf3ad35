"""Commands on access: `users`, `roles`, and `certs` with its `certificate_authority` and `revocation`."""
