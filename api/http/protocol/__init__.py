"""The parts of HTTP that all routes share: request bodies, query parameters, media types, errors and answers."""
