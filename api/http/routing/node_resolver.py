"""Let aiohttp find other nodes through the resolver that all connections between nodes share."""

import socket

from aiohttp.abc import AbstractResolver, ResolveResult

from kraft.sockets.host_names import addresses_of


class NodeResolver(AbstractResolver):
    """Use it without aiohttp's own cache, which would keep an outdated address."""

    async def resolve(
        self,
        host: str,
        port: int = 0,
        family: socket.AddressFamily = socket.AF_UNSPEC,  # noqa: ARG002 - the connector asks for any family
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in await addresses_of(host)
        ]

    async def close(self) -> None:
        """Nothing to release: the look-ups belong to the process."""
