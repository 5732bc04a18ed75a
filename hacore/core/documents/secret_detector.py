"""Recognises passwords and keys, for everything that shows or imports a configuration.

A value is a secret by its name, or because it contains one: an assignment, an option or a URL. The rules are guesses,
so only a file keeps a secret safe.
"""

from __future__ import annotations

import re

from hacore.core.protocol.requests import JSON

_CREDENTIAL_NAMES = (
    r"(?:(?<!by)(?<!proxy.)pass|passwd|password|passphrase|passcode|\wpwd|(?-i:[Pp]wd)|secret|token|psk|hexadecimal.kg"
    r"|(?:api|secret|private|shared|auth).?key)"
)
_SECRET_NAME = re.compile(rf"({_CREDENTIAL_NAMES}|community)(\d*|.value)\Z", re.IGNORECASE)
_DOUBTFUL_NAME = re.compile(r"passw|secret|(pwd?|key|cookie|auth|credentials?|jwt|signature)\Z", re.IGNORECASE)
"""These may also name a file, or a method."""
_PUBLIC_NAME = re.compile(r"(file|path|script|dir|stdin|name|type|method|encryption)\Z", re.IGNORECASE)
_BOOLEAN = re.compile(r"|true|false|yes|no|on|off|0|1", re.IGNORECASE)
_FILE_OR_METHOD = re.compile(
    r"[.~]?/[^+=]*|.*\.(key|pem)|none|password|md[25]|(scram-)?sha-?\d*|oem|straight|basic|digest|plain|chap|ldap"
    r"|krb5\w?|ntlm\w*|cephx|oidc|trust|peer",
    re.IGNORECASE,
)
_NAMED_VALUES = tuple(
    re.compile(rf"""{name}(?=("[^"]*|'[^']*|\S[^\s,;&"']*))""")  # a value may have further assignments
    for name in (
        r"""(?<![\w-])([\w-]+)(?:["']?=| += *|\\?["']: *)""",
        rf"(?i:(?<![\w/:-])([\w-]*{_CREDENTIAL_NAMES}|cookie)):(?!/) *",  # as in a header of HTTP
        r"(?<!\S)--?(?!-?no-)(\w[\w-]*) +(?![-<>|&])",
    )
)
_ARGUMENTS = r"""(?:[^;&|"']|"[^"]*"|'[^']*')*"""
_SECRET_PREFIXES = (
    r"://[^/@\s:]*:(?!\d+/)(?=[^@\s]+@)",
    r"https?://(?=[\w-]{20,}@)",
    r"\w:(?=[^@\s]+@tcp\()",
    r"[?&]sig=",
    r"BEGIN [A-Z ]*PRIVATE KEY",
    r"(?i:authorization: *(\w+ +|(?!\w+ )))",
    r"(\buser(name)?=| -U *)[^\s,%]+%",  # CIFS and Samba
    r"\b(curl|etcdctl)\b.* (-[a-zA-Z]*u *|--user[ =]+)[^\s:]+:",
    rf"\b(mysql|mariadb)(?!d\b|d_){_ARGUMENTS} -p",
    r"\b(redis|valkey)-cli\b.* -a +",
    rf"\b(sshpass|mongo\w*|fence_\w+|(docker|podman) login){_ARGUMENTS} -p *(?!\d+:\d)",
    rf"\b(ipmitool|sqlcmd|mosquitto_\w+){_ARGUMENTS} -[Py] *",
    rf"\bldap\w+{_ARGUMENTS} -w *",
    rf"\bsnmp(get|walk|set){_ARGUMENTS} -[cAX] *",
)
"""What precedes a secret that has no name."""
_UNNAMED_SECRET = re.compile(rf"({'|'.join(_SECRET_PREFIXES)})(?=(?P<value>\S+))", re.DOTALL)
_SUBSTITUTION = re.compile(r'"?[$`]')
"""A value that a shell substitutes, such as "$(cat FILE)", is no secret."""


def is_secret(name: str, value: JSON) -> bool:
    """Whether a value is a secret, or contains one. ``name`` may be empty. A list of texts is read as a command line.

    The file of a secret is no secret, and neither is a fixed choice such as ``auth=md5``.
    """
    if isinstance(value, list) and all(isinstance(word, str) for word in value):
        return _has_inline_secret(" ".join(value), has_shell="-c" in value)
    if not isinstance(value, str | int | float):
        return False
    return _is_named_secret(name, str(value)) or _has_inline_secret(str(value), has_shell=name in {"", "command"})


def _is_named_secret(name: str, value: str) -> bool:
    if _BOOLEAN.fullmatch(value) or _PUBLIC_NAME.search(name):
        return False
    return bool(_SECRET_NAME.search(name) or (_DOUBTFUL_NAME.search(name) and not _FILE_OR_METHOD.fullmatch(value)))


def _has_inline_secret(text: str, *, has_shell: bool) -> bool:
    named = (found for pattern in _NAMED_VALUES for found in pattern.findall(text))
    values = [value for name, value in named if _is_named_secret(name, value.lstrip("\"'"))]
    values += [found["value"] for found in _UNNAMED_SECRET.finditer(text)]
    return any(not (has_shell and _SUBSTITUTION.match(value)) for value in values)
