"""Reports who uses which topics, for the judge of changes."""
