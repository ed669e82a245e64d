"""`volstore acl`, `login` and `namespace`."""
