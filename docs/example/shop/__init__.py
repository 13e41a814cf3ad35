"""A shop that takes orders, ships them and reports on them."""
