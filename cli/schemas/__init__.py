"""What `kraft schema`, backups and restores need: schemas in files, and copies of a registry."""
