"""Parses the URL of a store: a folder, or `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`.

A URL never holds access keys, so that it can be shown and logged. An error message does not repeat a part of the URL
that may be a key.
"""

import re
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

KEY_VARIABLES = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_FORMS = "give a folder, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME"
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,254}")
_REGION = re.compile(r"[A-Za-z0-9_-]{1,64}")


class FolderUrl(NamedTuple):
    path: str

    def __str__(self) -> str:
        return self.path


class S3Url(NamedTuple):
    bucket: str
    prefix: str
    endpoint: str | None
    region: str | None
    uses_instance_credentials: bool
    """Whether the URL has `credentials=instance`.

    The store then asks the cloud for the keys of this machine or pod, and ignores the keys in the environment.
    """

    def __str__(self) -> str:
        """The whole URL, which `parse_store_url` reads back, so that a message can advise a command with it."""
        address = f"s3://{self.bucket}/{self.prefix}".rstrip("/")
        credentials = "instance" if self.uses_instance_credentials else None
        options = {"endpoint": self.endpoint, "region": self.region, "credentials": credentials}
        query = "&".join(f"{name}={value}" for name, value in options.items() if value)
        return f"{address}?{query}" if query else address


def parse_store_url(text: str) -> FolderUrl | S3Url:
    """Parse a store's URL, or raise ValueError that says what is wrong. The path of a folder may be relative."""
    scheme, separator, rest = text.partition("://")
    if not text or "\0" in text:
        raise ValueError(f"the storage URL is empty or has a zero byte: {_FORMS}")
    if not separator or "/" in scheme:
        if re.match(r"(?i)s3:", text):
            raise ValueError(f"the storage URL lacks a slash after s3: {_FORMS}")
        return FolderUrl(text)
    if scheme.lower() == "file":
        if not rest.startswith("/"):
            raise ValueError("a file URL has three slashes, as in file:///var/backups/kraft")
        return FolderUrl(unquote(rest))
    if scheme.lower() != "s3":
        raise ValueError(f"remote storage at {scheme}:// is not supported: {_FORMS}")
    return _parse_s3(rest)


def _parse_s3(rest: str) -> S3Url:
    address, _, query = rest.partition("?")
    bucket, _, prefix = address.partition("/")
    if ":" in bucket or "@" in bucket:
        raise ValueError(f"an S3 URL begins with the bucket: {_FORMS}; keys belong in {KEY_VARIABLES}")
    if not _BUCKET.fullmatch(bucket):
        raise ValueError(f"{bucket!r} is not the name of a bucket: {_FORMS}")
    prefix = prefix.strip("/")
    if prefix and (not prefix.isprintable() or {"", ".", ".."} & set(prefix.split("/"))):
        raise ValueError(f"the prefix {prefix!r} has an empty part, '.', '..' or a control character")
    options = dict(parse_qsl(query, keep_blank_values=True))
    if options.keys() - {"endpoint", "region", "credentials"}:
        raise ValueError(
            f"an S3 URL takes only the options endpoint, region and credentials; keys belong in {KEY_VARIABLES}"
        )
    if options.get("credentials", "instance") != "instance":
        raise ValueError(f"the only value of credentials is instance; keys belong in {KEY_VARIABLES}")
    region = options.get("region")
    endpoint = options.get("endpoint")
    if region is not None:
        region = checked_region(region)
    if endpoint is not None:
        endpoint = checked_endpoint(endpoint)
    return S3Url(bucket, prefix, endpoint, region, "credentials" in options)


def checked_region(text: str) -> str:
    """Return `text` if it has the form of a region's name, or raise ValueError."""
    if not _REGION.fullmatch(text):
        raise ValueError("the region must be a name such as eu-central-1")
    return text


def checked_endpoint(text: str) -> str:
    """Return the address of an S3 server without a final slash, or raise ValueError if the address is not valid."""
    try:
        parts = urlsplit(text)
        is_valid = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not re.fullmatch(r"[\w.:/\[\]~-]+", text, re.ASCII):
        raise ValueError(f"the endpoint must be like https://HOST or http://HOST:PORT; keys belong in {KEY_VARIABLES}")
    return text.rstrip("/")
