"""Recognises passwords and keys, for everything that shows or imports a configuration.

A value is a secret by its name, or because it contains one: an assignment, an option or a URL. The rules are guesses,
so only a file keeps a secret safe.
"""

from __future__ import annotations

import re

from hacore.core.protocol.requests import JSON

_SECRET_NAME = re.compile(
    r"((?<!by)pass|passwd|password|passphrase|pwd|secret|token|community|psk|hexadecimal.kg"
    r"|(api|secret|shared|auth).?key)\d*\Z",
    re.IGNORECASE,
)
_DOUBTFUL_NAME = re.compile(r"passw|secret|(pw|key|cookie|auth|credentials?|jwt|signature)\Z", re.IGNORECASE)
"""These may also name a file, or a method."""
_FILE_NAME = re.compile(r"(file|path|script|dir|stdin)\Z", re.IGNORECASE)
_BOOLEAN = re.compile(r"|true|false|yes|no|on|off|0|1", re.IGNORECASE)
_FILE_OR_METHOD = re.compile(
    r"\.?/.*|none|password|md[25]|(scram-)?sha-?\d*|oem|basic|digest|plain|chap|ldap|krb5\w?|trust|peer", re.IGNORECASE
)
_NAMED_VALUES = tuple(
    re.compile(rf"""{name}(?=(["']?[^\s,;&"']*))""")  # a value may have further assignments
    for name in (
        r"""(?<![\w-])([\w-]+)(?:["']? ?= ?|["']: *|: +)""",
        r"""(?<=["'])([\w-]+):(?=\w)""",  # a header of HTTP
        r"(?<!\S)--?(?!-?no-)(\w[\w-]*) +(?!-)",
    )
)
_SECRET_PREFIXES = (
    r"://[^/@\s:]*:(?=[^/@\s]+@)",
    r"[?&]sig=",
    r"(?i:authorization: *(\w+ +|(?!\w+ )))",
    r"(\buser(name)?=| -U *)[^\s,%]+%",  # CIFS and Samba
    r"\bcurl\b.* (-[a-zA-Z]*u *|--user[ =]+)[^\s:]+:",
    r"\b(mysql|mariadb)[^;&|]* -p",
    r"\b(redis|valkey)-cli\b.* -a +",
    r"\b(sshpass|mongo\w*|fence_\w+|(docker|podman) login)( [^;&|]*)? -p *",
    r"\b(ipmitool|sqlcmd|mosquitto_\w+) ([^;&|]* )?-P *",
    r"\bldap\w+ ([^;&|]* )?-w *",
    r" -pass(in|out) pass:",
)
"""What precedes a secret that has no name."""
_SUBSTITUTION = re.compile(r'"?[$`]')
"""A value that the shell substitutes, such as "$(cat FILE)", is no secret."""
_UNNAMED_SECRET = re.compile(rf"({'|'.join(_SECRET_PREFIXES)})(?!{_SUBSTITUTION.pattern})\S")


def is_secret(name: str, value: JSON) -> bool:
    """Whether a value is a secret, or contains one. ``name`` may be empty. A list of texts is read as a command line.

    The file of a secret is no secret, and neither is a fixed choice such as ``auth=md5``.
    """
    if isinstance(value, list) and all(isinstance(word, str) for word in value):
        return _has_inline_secret(" ".join(value))
    if not isinstance(value, str | int | float):
        return False
    return _is_named_secret(name, str(value)) or _has_inline_secret(str(value))


def _is_named_secret(name: str, value: str) -> bool:
    if _BOOLEAN.fullmatch(value) or _FILE_NAME.search(name):
        return False
    return bool(_SECRET_NAME.search(name) or (_DOUBTFUL_NAME.search(name) and not _FILE_OR_METHOD.fullmatch(value)))


def _has_inline_secret(text: str) -> bool:
    for pattern in _NAMED_VALUES:
        for name, value in pattern.findall(text):
            if not _SUBSTITUTION.match(value) and _is_named_secret(name, value.lstrip("\"'")):
                return True
    return bool(_UNNAMED_SECRET.search(text))
