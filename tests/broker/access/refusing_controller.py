"""A controller that refuses requests as a test wants, and remembers them."""


class Controller:
    """Answers one request after the other with these errors, then accepts."""

    def __init__(self, *errors):
        self.errors = list(errors)
        self.requests = []

    async def __call__(self, request):
        self.requests.append(request)
        if self.errors:
            raise self.errors.pop(0)
