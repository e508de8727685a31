"""`kraft mirror`: reads another cluster as a consumer of committed records, and writes here with its offsets."""
