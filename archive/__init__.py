"""Records and metadata in a folder or an S3 bucket: the format of backups and of tiered storage, and the stores."""
