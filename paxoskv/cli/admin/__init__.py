"""Commands on nodes and members: `node`, `cluster`, `member`, `transfer` and `upgrade`."""
