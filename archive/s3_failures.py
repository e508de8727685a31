"""Interprets a failure of the library obstore: whether a retry may help, and what the cause is in one line.

The library reports a failure as a text of many lines. That text quotes the server, which may repeat an access key. So
only the cause is taken from the text.
"""

import re
from collections.abc import Iterable
from typing import Final

from archive.store_url import KEY_VARIABLES

_BUSY_STATUSES: Final = frozenset({408, 429, 500, 502, 503, 504})
_BUSY_CODES: Final = frozenset(
    {"SlowDown", "InternalError", "RequestTimeout", "ConditionalRequestConflict", "OperationAborted", "BadDigest"}
)
"""The error codes for which S3 wants a retry. They come with the status 400 or 409, or within a 200 for a deletion."""
_WRONG_KEYS: Final = frozenset({"InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"})
_CAUSE_CHARACTERS_MAX: Final = 200
_NO_ANSWER_IN_TIME: Final = "the server does not respond in time"
_WRONG_SETTINGS: Final = (
    (r"redirect without LOCATION", "the bucket is in another region: name that in the URL, as ?region=NAME"),
    (r"InvalidCertificate\(\s*(\w+)", r"its certificate is not trusted (\1); SSL_CERT_FILE names a private authority"),
    (r"InvalidMessage\(", "the server does not speak HTTPS: correct the endpoint"),
    (r"ETag Header missing", "the server does not respond as S3 does: correct the endpoint"),
)
"""Patterns in the library's error text that show a wrong setting, each with the cause to report. No retry helps."""


class S3RequestError(Exception):
    """One attempt of a request to S3 has failed. The message is the cause in one line, with all secrets hidden."""

    def __init__(self, error: BaseException, secrets: Iterable[str]) -> None:
        text = str(error)
        for secret in secrets:
            text = text.replace(secret, "[hidden]") if len(secret) > 3 else text
        self.code = _search(r"<Code>(\w+)</Code>", text) or _search(r"\(code: (\w+)\)", text)
        """S3's name of the error; empty if the server has sent none."""
        self.status = int(_search(r"status code: (\d{3})", text) or 0)
        """The HTTP status of the server's answer, or 0 if the server has not answered with an error."""
        self.is_unanswered = False
        """Whether the connection failed or stalled. The server may then have carried out the request all the same."""
        if self.code or self.status:
            cause = self._answer(text)
        elif is_panic(error):
            cause = f"the library obstore has failed ({text.splitlines()[0] if text else 'a panic'})"
        elif wrong_setting := _wrong_setting(text):
            cause = wrong_setting
        elif isinstance(error, TimeoutError) or re.search(r"TimedOut|kind: Timeout", text):
            cause = _NO_ANSWER_IN_TIME
            self.is_unanswered = True
        elif "HttpError" in text:
            reason = _search(r'(?s).*(?:message|error): "([^"\n]+)"', text) or "the connection has ended"
            cause = f"the server cannot be reached ({reason})"
            self.is_unanswered = True
        else:
            cause = text.partition("\n")[0] or type(error).__name__
        super().__init__(cause[:_CAUSE_CHARACTERS_MAX])

    def _answer(self, text: str) -> str:
        if self.code == "NoSuchBucket":
            return "the bucket does not exist: create it, or correct the URL"
        if self.code in _WRONG_KEYS:
            return f"the server refuses the keys ({self.code}): check {KEY_VARIABLES}"
        if self.code == "AccessDenied":
            return "the server denies it (AccessDenied): check the permissions of the keys, and the bucket's policy"
        if not self.code:
            return "the server responds with " + _search(r"status code: (\d{3}[\w ]*)", text)
        message = _search(r"<Message>([^<]*)</Message>", text)
        return f"the server responds with {self.code}" + (f": {message}" if message else "")

    @property
    def is_busy(self) -> bool:
        return self.status in _BUSY_STATUSES or self.code in _BUSY_CODES

    @property
    def is_missing(self) -> bool:
        return self.code == "NoSuchKey" or (self.status == 404 and not self.code)

    @property
    def is_taken(self) -> bool:
        """Whether a conditional write failed because the file exists. S3 answers 412, and other servers 304 or 409."""
        return self.status in {304, 409, 412} and not self.is_busy

    @property
    def may_refuse_checksum(self) -> bool:
        """Whether the server may have refused the write because it does not know the checksum header.

        This is a guess, because such servers have no common error code for that.
        """
        return not self.is_busy and (self.status in {400, 501} or self.code == "SignatureDoesNotMatch")


def is_panic(error: BaseException) -> bool:
    """Return whether the error is a panic of the library's Rust code.

    The classes are compared by name, because neither can be imported. `PanicException` is not an `Exception`.
    """
    return type(error).__name__ in {"PanicException", "RustPanic"}


def _wrong_setting(text: str) -> str | None:
    for pattern, cause in _WRONG_SETTINGS:
        if match := re.search(pattern, text):
            return match.expand(cause)
    return None


def _search(pattern: str, text: str) -> str:
    return match[1] if (match := re.search(pattern, text)) else ""
