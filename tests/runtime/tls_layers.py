"""Our TLS layer and that of asyncio behind one signature, so that tests can compare them."""

import asyncio
import ssl
from functools import partial

from runtime.tls.connections import open_connection
from runtime.tls.contexts import client_context, server_context

HOST = "node-1"


def contexts_of(files, version=ssl.TLSVersion.TLSv1_3):
    server = server_context()
    client = client_context()
    for context in (server, client):
        context.load_cert_chain(files.certificate_file, files.key_file)
        context.load_verify_locations(files.certificate_file)
        context.verify_mode = ssl.CERT_REQUIRED
        context.maximum_version = version
    return server, client


async def ours(sock, protocol, context, name, timeout_s=60):
    open_plain = partial(asyncio.get_running_loop().connect_accepted_socket, sock=sock)
    await open_connection(
        open_plain, lambda: protocol, tls=context, server_hostname=name, handshake_timeout_s=timeout_s
    )


async def asyncios(sock, protocol, context, name, timeout_s=60):
    loop = asyncio.get_running_loop()
    connect = partial(loop.create_connection, server_hostname=name) if name else loop.connect_accepted_socket
    await connect(lambda: protocol, sock=sock, ssl=context, ssl_handshake_timeout=timeout_s)
