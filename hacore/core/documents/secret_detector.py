"""Recognises passwords and keys, for everything that shows or imports a configuration, or reports output.

A value is a secret by its name, or because it contains one: an assignment, an option or a URL. The rules are guesses,
so only a file keeps a secret safe.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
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
_DEFAULT = r"\$\{\w{1,200}:?[-=]"
"""What precedes the default value of a shell's variable, as in ${NAME:-VALUE}."""
_SUBSTITUTION = rf'"?(?!{_DEFAULT}"?[^$`}}"])(`|\$(?!\d))'
"""A value that a shell substitutes, such as "$(cat FILE)", is no secret. A hash such as $2y$... is one, and so is a
literal default value."""
_QUOTATION = (
    r"""\\.|"(?:\\.|[^"\\])*"|(?<!\S)#.*|(?<!<)<<(?!<)(?s:.*)"""  # an apostrophe is no quote in these
    r"""|\b(?:(?:\w{0,4}sh|su|runuser|flock) (?:[^'";&|\n]{0,200} )?(?:-[a-z]*c +|--command[ =])"""
    r"""|(?:ssh|eval|trap) [^'";&|\n]{0,200})'[^']*'"""  # another shell runs this text
    r"|(?P<literal>'[^']*')"
)
"""Its group ``literal`` is a text in single quotes in which no shell substitutes anything."""
_INNER_SPACE = "\0"
"""Stands for a space within an argument. No argument can have this character."""
_MAX_SECRET_LENGTH = 4096


def is_secret(name: str, value: JSON) -> bool:
    """Whether a value is a secret, or contains one. ``name`` may be empty. A list of texts is read as a command line.

    The file of a secret is no secret, and neither is a fixed choice such as ``auth=md5``.
    """
    if isinstance(value, list) and all(isinstance(word, str) for word in value):
        return bool(_locate_secrets(" ".join(value), has_shell=_calls_shell(value)))
    if value == "" or not isinstance(value, str | int | float):
        return False
    if name == "key" and re.fullmatch(_RESERVATION_KEY, str(value)):
        return False
    return _is_named_secret(name, str(value)) or bool(_locate_secrets(str(value), has_shell=name in {"", "command"}))


def _calls_shell(words: Sequence[str]) -> bool:
    return any(program.endswith("sh") and option == "-c" for program, option in pairwise(words))


def _is_named_secret(name: str, value: str) -> bool:
    if re.fullmatch(_PUBLIC_VALUE, value) or re.search(_PUBLIC_NAME, name):
        return False
    return bool(
        re.search(_SECRET_NAME, name) or (re.search(_DOUBTFUL_NAME, name) and not re.fullmatch(_FILE_OR_METHOD, value))
    )


@lru_cache(maxsize=8192)  # the relay examines the same texts at each read
def _locate_secrets(text: str, *, has_shell: bool) -> tuple[int, ...]:
    """Return the positions at which secrets begin within a text."""
    named = (found for pattern in _NAMED_VALUES for found in re.finditer(pattern, text))
    starts = [found.start(2) for found in named if _is_named_secret(found[1], _take_default(found[2]).lstrip("\"'"))]
    starts += [found.start("value") for found in re.finditer(_UNNAMED_SECRET, text)]
    for command in re.finditer(_COMMAND, text):
        for program, option in _SECRET_OPTIONS.items():
            if call := re.search(program, command[0]):
                secret = re.compile(rf"\s({option})(?=(?P<value>\S\S?))")
                arguments = secret.finditer(text, command.start() + call.start(), command.end())
                starts += [found.start("value") for found in arguments]
    if has_shell and starts:
        return tuple(_drop_substitutions(text, starts))
    return tuple(starts)


def _drop_substitutions(text: str, starts: Sequence[int]) -> list[int]:
    """Return the positions in a command line at which a shell leaves the value as it is written."""
    literal = set[int]()
    for found in re.finditer(_QUOTATION, text):
        literal.update(range(*found.span("literal")))
    substitution = re.compile(_SUBSTITUTION)
    return [start for start in starts if start in literal or not substitution.match(text, start)]


def _take_default(value: str) -> str:
    """Return the default value of a shell's variable, or else the value itself."""
    default = re.match(rf"""["']?{_DEFAULT}["']?([^}}"']+)""", value)
    return default[1] if default else value


@lru_cache(maxsize=8192)  # a node examines the same commands at each probe
def find_inner_secrets(text: str, *, has_shell: bool) -> frozenset[str]:
    """Return the secrets within a command line or a URL, as they are written, and as a program gets them.

    Where a secret ends is a guess, too, so each plausible end gives one value.
    """
    secrets = set[str]()
    if not (starts := _locate_secrets(text, has_shell=has_shell)):
        return frozenset()
    for start in starts:
        secrets.update(_cut_secret(text, start), _cut_escaped_word(text, start))
    with suppress(ValueError):  # its quotes are not balanced
        words = shlex.split(text)
        if words != [text]:
            secrets.update(_search_words(words, has_shell=has_shell))
    # Within double quotes, a shell also removes the backslash before these two characters, but shlex does not.
    unescaped = {re.sub(r"\\([$`])", r"\1", secret) for secret in secrets}
    return frozenset((secrets | unescaped) - {""})


def find_secret_arguments(words: Sequence[str]) -> frozenset[str]:
    """Return the same as :func:`find_inner_secrets`, for a command that is given as a list."""
    return frozenset(_search_words(words, has_shell=_calls_shell(words))) - {""}


def _search_words(words: Sequence[str], *, has_shell: bool) -> Iterator[str]:
    """Yield the secrets among the arguments of a program. An argument may be a command line itself."""
    line = " ".join(word.replace(" ", _INNER_SPACE) for word in words)
    for start in _locate_secrets(line, has_shell=has_shell):
        for secret in _cut_secret(line, start):
            yield secret.replace(_INNER_SPACE, " ")
    for word in words:
        yield from find_inner_secrets(word, has_shell=has_shell)


def _cut_secret(text: str, start: int) -> list[str]:
    """Return the possible values of the secret that begins at this position."""
    rest = text[start : start + _MAX_SECRET_LENGTH]
    if quoted := re.match(r"""(["'])(.*?)(?<!\\)\1""", rest):
        return [quoted[2], *_cut_inner_password(quoted[2])]
    word = re.split(r"\s", rest)[0]
    before = text[max(0, start - 200) : start]
    values = []
    if "@" in word and re.search(r"://[^/\s]*\Z|\w[:/]\Z", before):
        values += [word.partition("@")[0], word.rpartition("@")[0]]  # the host is no secret
    if not (values and re.search(r"://[^/\s]*\Z", before)):  # outside a URL, an @ may be part of the password
        ends = (r"""["']""", "[,;&]", r"""[,;&"'<)|\\]""", _INNER_SPACE)
        values += [word, *(re.split(end, word)[0] for end in ends)]
    if before.endswith(("'", '"')):
        values.append(rest.partition(before[-1])[0])
    values += [password for value in values for password in _cut_inner_password(value)]
    if braced := re.match(r"\{((?:[^}]|\}\})*)\}", rest):  # ODBC's quotes
        values.append(braced[1].replace("}}", "}"))
    return [*values, *map(_decode_percents, values)]


def _cut_escaped_word(text: str, start: int) -> list[str]:
    """Return the word at this position as a shell passes it on; nothing if it has no backslash.

    The command as a whole may be beyond shlex, for example because a comment has an apostrophe.
    """
    rest = text[start : start + _MAX_SECRET_LENGTH]
    if re.match(r"\S*\\", rest):
        words = shlex.shlex(rest, posix=True, punctuation_chars=True)
        words.whitespace_split = True
        words.commenters = ""
        with suppress(ValueError):  # its quotes are not balanced
            return [next(words, "")]
    return []


def _cut_inner_password(value: str) -> list[str]:
    """Return the password in USER:PASSWORD or in ${NAME:-PASSWORD}; nothing for other values."""
    if found := re.match(r"[\w.@-]+:(?!//)(.+)", value):
        return [found[1]]
    default = _take_default(value)
    return [] if default == value else [default]


def _decode_percents(value: str) -> str:
    """Return a part of a URL without its escapes, such as %40."""

    def decode(escapes: re.Match[str]) -> str:
        return bytes.fromhex(escapes[0].replace("%", "")).decode(errors="replace")

    return re.sub(r"(?:%[0-9a-fA-F]{2})+", decode, value)
