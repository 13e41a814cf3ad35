"""Who is calling, and the record of what they did: `logins` and `audit`."""
