"""`kraft backup` and `kraft restore`, which copy between a cluster's HTTP API and a folder or S3."""
