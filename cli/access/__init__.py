"""Who may do what: `kraft user`, `kraft acl` and `kraft quota`, ACLs in words, and the owners of schedules."""
