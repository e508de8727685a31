"""Who may do what: the commands `kraft user`, `kraft acl` and `kraft quota`, and ACLs in words."""
