"""Commands on nodes and members: `node`, `cluster`, `member`, `transfer`, `limit` and `upgrade`."""
