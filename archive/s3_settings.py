"""Chooses the server, region and keys of an S3 store.

The store's URL wins over the environment variables.

The library obstore reads the `AWS_*` variables too, but by other rules: a variable may win over an argument, an empty
variable counts as a value, and a line end in a variable makes the library panic. So this module makes every choice, and
the library gets it as an argument. The variables of the library's HTTP client (`AWS_ALLOW_HTTP`, `AWS_TIMEOUT`,
`AWS_PROXY_URL` and the like) have no effect, because the store passes its own options for that client.
"""

import os
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from archive.store import StoreError
from archive.store_url import KEY_VARIABLES, S3Url, checked_endpoint, checked_region
from kraft_log.core.access.secret import Secret

ENDPOINT: Final = "aws_endpoint_url_s3"
"""The name of the library's option for the endpoint. The library has two such options, and this option wins."""
CHECKSUM: Final = "checksum_algorithm"

_KEYS: Final = ("access_key_id", "secret_access_key", "session_token")
_SECRETS: Final = (*_KEYS, "sse_customer_key_base64")
_PLAIN_OPTIONS: Final = (
    *("access_key_id", "secret_access_key", "skip_signature", "unsigned_payload", "request_payer", CHECKSUM),
    *("web_identity_token_file", "role_arn", "role_session_name", "endpoint_url_sts", "metadata_endpoint"),
    *("imdsv1_fallback", "container_credentials_relative_uri", "container_credentials_full_uri"),
    *("container_authorization_token_file", "virtual_hosted_style_request", "s3_express", "conditional_put"),
    *("copy_if_not_exists", "disable_tagging", "disable_bulk_delete", "server_side_encryption", "sse_kms_key_id"),
    *("sse_bucket_key_enabled", "sse_customer_key_base64"),
)
_VARIABLES: Final = {
    ENDPOINT: ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "region": ("AWS_REGION", "AWS_DEFAULT_REGION"),
    "session_token": ("AWS_SESSION_TOKEN", "AWS_TOKEN"),
    **{option: (f"AWS_{option.upper()}",) for option in _PLAIN_OPTIONS},
}
"""The environment variables for each option of the library. The first variable that is set is used."""


class S3Settings(NamedTuple):
    url: S3Url
    """The store's URL with the endpoint and the region that are used, even if they come from environment variables."""
    options: Mapping[str, str]
    """The configuration to pass to the library obstore, including the keys."""

    @property
    def secrets(self) -> list[str]:
        return [self.options[option] for option in _SECRETS if option in self.options]


def choose_settings(url: S3Url, environment: Mapping[str, str]) -> S3Settings:
    """Combine the URL and the environment variables into the settings of an S3 store.

    Raises StoreError if the keys are missing, or if a variable that would be used has an invalid value.
    """
    options = {option: value for option, value in ((ENDPOINT, url.endpoint), ("region", url.region)) if value}
    for option, variables in _VARIABLES.items():
        if option in _KEYS and url.uses_instance_credentials:
            continue
        for variable in variables:
            if option not in options and (value := environment.get(variable, "").strip()):
                try:
                    options[option] = _checked(option, value)
                except ValueError as error:
                    raise StoreError(f"{variable} can't be used for {url}: {error}") from None
    url = url._replace(endpoint=options.get(ENDPOINT), region=options.get("region"))
    # Without keys the library would ask the cloud's metadata address, which only the URL may allow.
    if not url.uses_instance_credentials and not options.keys() >= {"access_key_id", "secret_access_key"}:
        raise StoreError(
            f"there are no keys for {url}: set {KEY_VARIABLES}, "
            "or add credentials=instance to the URL to use the role of this machine"
        )
    if url.endpoint is not None and not _names_bucket(url.endpoint, url.bucket):
        # In the virtual-hosted style the library expects the endpoint to name the bucket, and leaves the bucket out of
        # its requests. This endpoint does not name it, so the files would go to another bucket.
        options["virtual_hosted_style_request"] = "false"
    options.setdefault(CHECKSUM, "SHA256")  # the signature needs this hash anyway, so it costs nothing
    return S3Settings(url, options)


def _checked(option: str, value: str) -> str:
    """Return the value to use for an option, or raise ValueError. The error omits the value, which may be a secret."""
    if option == ENDPOINT:
        return checked_endpoint(value)
    if option == "region":
        return checked_region(value)
    if not value.isprintable() or not (value.isascii() or option.endswith("_file")):
        raise ValueError("its value has a character that S3 does not allow")
    return Secret(value) if option in _SECRETS else value


def _names_bucket(endpoint: str, bucket: str) -> bool:
    parts = urlsplit(endpoint)
    return f"{parts.hostname}.".startswith(f"{bucket}.") or parts.path.endswith(f"/{bucket}")


def hide_unused_variables(options: Mapping[str, str]) -> None:
    """Keep the library from reading the `AWS_*` variables that are empty or were overruled.

    An argument can't do that, because no argument of the library means "not set". The variables are removed only from
    the environment that native code sees. `os.environ` keeps them, for the next store that is opened.
    """
    unused = {variable for option, variables in _VARIABLES.items() if option not in options for variable in variables}
    for variable, value in os.environ.items():
        if variable in unused or (variable.startswith("AWS_") and not value.strip()):
            os.unsetenv(variable)
