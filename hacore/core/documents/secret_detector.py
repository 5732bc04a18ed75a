"""Recognises passwords and keys, for everything that shows or imports a configuration.

A value is a secret by its name, or because it contains one: an assignment, an option or a URL. The rules are guesses,
so only a file keeps a secret safe.
"""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import pairwise

from hacore.core.protocol.requests import JSON

# The patterns are compiled on first use. All together would cost each command ten milliseconds.
_CREDENTIAL_NAMES = (
    r"(?:(?<!by)(?<!proxy.)pass|passwd|passwor[dt]|passphrase|passcode|\wpwd|(?-i:[Pp]wd)|secret|token|authtok|bearer"
    r"|psk|hexadecimal.kg|(?<![a-z])(?<!cpu.)pin|(?:api|secret|private|shared|auth|access|subscription).?key)"
)
_SECRET_NAME = rf"(?i)({_CREDENTIAL_NAMES}|community)(\d*|.value)\Z"
_DOUBTFUL_NAME = r"(?i)passw|secret|(pwd?|key|cookie|auth|creds|credentials?|jwt|signature|salt|webhook(.url)?)\Z"
"""These may also name a file, or a method."""
_PUBLIC_NAME = (
    r"(?i)(file|path|script|dir|stdin|name|type|method|encryption|length|(sort|cache|partition|routing|public).?key)\Z"
)
_PUBLIC_VALUE = r"(?i)|true|false|yes|no|on|off|0|1|/[\w./-]+\.(key|pem)"
_FILE_OR_METHOD = (
    r"(?i)[.~]?/[^+=]*|.*\.(key|pem)|none|password|md[25]|(scram-)?sha-?\d*|oem|straight|basic|digest|plain|chap|ldap"
    r"|krb5\w?|kerberos|gssapi|ntlm\w*|cephx|oidc|trust|peer|cert|pam|publickey"
)
_RESERVATION_KEY = r"(?i)(0x)?[0-9a-f]{1,16}"
"""The parameter ``key`` of fence_scsi and fence_mpath, which every node can read from the disk."""

# Repetitions are bounded where a match can begin within another, because the time would otherwise be quadratic.
_NAMED_VALUES = tuple(
    name + r"""(?=("[^"]{0,200}|'[^']{0,200}|\S[^\s,;&"']{0,200}))"""  # it may have further assignments
    for name in (
        r"""(?<![\w-])([\w-]+)(?:["']?=| += *|\\?["'] *: *|>(?=[^<]{1,200}</))""",
        rf"(?i:(?<![\w/:-])([\w-]*{_CREDENTIAL_NAMES}|cookie|pw|x-auth)):(?!/) *",  # as in a header of HTTP
        r"(?<!\S)--?(?!-?no-)(\w[\w.-]*)\s+(?![-<>|&\s])",
    )
)
_SECRET_PREFIXES = (
    r"://[^/\s:]*:(?!\d+/)(?=[^@\s]{1,4000}@)",
    r"://(?=[\w-]{20,}@)",
    r"\w:(?=[^@\s]{1,200}@(tcp\(|unix\(|/))",  # Go's driver for MySQL
    r"jdbc:oracle:\w+:\w+/",
    r"[?&]sig=|hooks\.slack\.com/|/api/webhooks/|api\.telegram\.org/bot",
    r"BEGIN [A-Z ]*PRIVATE KEY|\beyJ[\w-]{10,200}\.eyJ",  # the second is a JSON Web Token
    r"(?i:authorization: *(\w+ +|(?!\w+ )))",
    r"(?i:\b(password|identified by) +')",  # SQL
    r"(\buser(name)?[= ]| -U *)[^\s,%]{1,200}%",  # CIFS and Samba
    r"\b(echo|printf) +(?=[^|]{1,200}\|[^|]{0,200}(passw(or)?d-stdin|chpasswd))|password-stdin *<<< *",
)
"""What precedes a secret that has no name."""
_UNNAMED_SECRET = rf"({'|'.join(_SECRET_PREFIXES)})(?=(?P<value>\S\S?))"
_SECRET_OPTIONS = {
    r"\b(curl|etcdctl)\b": r"(-[a-zA-Z]*[uU] *|--(proxy-)?user[ =]+)[^\s:]+:|-b +[^\s=]+=",
    r"\b(check_http|check_curl|https?) ": r"-a *[^\s:]+:",
    r"\b(mysql|mariadb)(?!d\b|d_)": r"-p",
    r"\b(redis|valkey|keydb)-cli\b": r"(-a|AUTH|auth) +",
    r"\b(sshpass|mongo|fence_|check_(my|pg)sql|(docker|podman) login)": r"-p *(?!\d+:\d)",
    r"\s-u ": r"-p +(?![\d.:$/-]|\[::)",  # after a user, unless it is a port or a file
    r"\b(ipmitool|sqlcmd|mosquitto_)": r"-[Py] *",
    r"\b(ipmitool|ipmipower)": r"-k *",
    r"\b(sqlplus|rman|expdp|impdp)\b": r"""["']?\w+/""",
    r"\bldap\w": r"-[xZL]*w *",
    r"\b(snmp(bulk)?(get|walk|set)|check_snmp)": r"-[cCAX] *",
    r"\blftp\b": r"-u *[^\s,]+,",
    r"\bnsupdate\b": r"-y *",
    r"\b(consul|serf)\b": r"-encrypt[ =]+",
}
"""By program: what precedes a secret among its arguments."""
_COMMAND = r"""(?:"[^"]*"|'[^']*'|[^;&|]|[;&|](?!\s))+"""
"""One command of a shell's list or pipeline."""
_SUBSTITUTION = r'"?(`|\$(?!\d))'
"""A value that a shell substitutes, such as "$(cat FILE)", is no secret. A hash such as $2y$... is one."""


def is_secret(name: str, value: JSON) -> bool:
    """Whether a value is a secret, or contains one. ``name`` may be empty. A list of texts is read as a command line.

    The file of a secret is no secret, and neither is a fixed choice such as ``auth=md5``.
    """
    if isinstance(value, list) and all(isinstance(word, str) for word in value):
        has_shell = any(program.endswith("sh") and option == "-c" for program, option in pairwise(value))
        return _has_inline_secret(" ".join(value), has_shell=has_shell)
    if value == "" or not isinstance(value, str | int | float):
        return False
    if name == "key" and re.fullmatch(_RESERVATION_KEY, str(value)):
        return False
    return _is_named_secret(name, str(value)) or _has_inline_secret(str(value), has_shell=name in {"", "command"})


def _is_named_secret(name: str, value: str) -> bool:
    if re.fullmatch(_PUBLIC_VALUE, value) or re.search(_PUBLIC_NAME, name):
        return False
    return bool(
        re.search(_SECRET_NAME, name) or (re.search(_DOUBTFUL_NAME, name) and not re.fullmatch(_FILE_OR_METHOD, value))
    )


@lru_cache(maxsize=8192)  # the relay examines the same texts at each read
def _has_inline_secret(text: str, *, has_shell: bool) -> bool:
    named = (found for pattern in _NAMED_VALUES for found in re.findall(pattern, text))
    values = [value for name, value in named if _is_named_secret(name, value.lstrip("\"'"))]
    values += [found["value"] for found in re.finditer(_UNNAMED_SECRET, text)]
    for command in re.findall(_COMMAND, text):
        for program, option in _SECRET_OPTIONS.items():
            if start := re.search(program, command):
                secret = re.compile(rf"\s({option})(?=(?P<value>\S\S?))")
                values += [found["value"] for found in secret.finditer(command, start.start())]
    return any(not (has_shell and re.match(_SUBSTITUTION, value)) for value in values)
