"""The parts of `kraft top`, which poll a running cluster over HTTP and compute rates between the readings."""
