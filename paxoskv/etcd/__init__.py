"""etcd's v3 API: `methods`, their `messages`, and a `client`."""
