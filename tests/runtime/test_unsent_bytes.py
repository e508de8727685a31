"""Private attributes of asyncio's TLS transports exist, and their bytes are counted."""

import asyncio
import ssl

import pytest

from runtime.sockets.unsent_bytes import can_send, unacknowledged_bytes, unsent_bytes
from tests.kraft.peer_authority import Authority
from tests.waiting import until

SIZE_BYTES = 8 << 20


@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_bytes_are_counted_until_the_other_end_took_them(tmp_path, is_encrypted):
    server_tls = client_tls = None
    if is_encrypted:
        files = Authority(tmp_path).node("node-1")
        server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server_tls.load_cert_chain(files.certificate_file, files.key_file)
        client_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client_tls.check_hostname, client_tls.verify_mode = False, ssl.CERT_NONE
    accepted: list[asyncio.StreamWriter] = []
    server = await asyncio.start_server(lambda _, writer: accepted.append(writer), "127.0.0.1", 0, ssl=server_tls)
    port = server.sockets[0].getsockname()[1]
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client_tls)
    try:
        await until(lambda: accepted)
        transport = accepted[0].transport
        assert 0 == unsent_bytes(transport)
        transport.write(bytes(SIZE_BYTES))
        assert SIZE_BYTES / 10 < unsent_bytes(transport) < SIZE_BYTES * 1.01
        assert SIZE_BYTES == len(await reader.readexactly(SIZE_BYTES))
        await until(lambda: not unsent_bytes(transport) and not unacknowledged_bytes(transport))
        # aiohttp closes a connection again whose client has closed it, and the listener may check it before its end.
        transport.close()
        transport.close()
        assert (0, 0, False) == (unsent_bytes(transport), unacknowledged_bytes(transport), can_send(transport))
        await accepted[0].wait_closed()
        assert (0, 0, False) == (unsent_bytes(transport), unacknowledged_bytes(transport), can_send(transport))
    finally:
        writer.close()
        accepted[0].close()
        server.close()
