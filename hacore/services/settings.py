"""The settings of a type of service: a struct that declares them, and the kinds of values that types share.

Each field has a type that msgspec can check. The ``description`` of that type completes the error "KEY must be ...".
Errors never quote a value, because it may be a password.

Some declarations crash the process with msgspec 0.22, so test each new one with repeated calls of ``validate``.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import cache
from typing import Annotated, Any, Literal, Self, TypeAlias, get_args, get_origin

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import FieldInfo

from hacore.core.operations.driver import Config, ServiceError, get_duration_s
from hacore.linux.file_access import SecretFileError
from hacore.services import known_secrets

Seconds: TypeAlias = Annotated[float, Meta(ge=0, le=sys.float_info.max, description="a number of seconds, 0 or more")]
Flag: TypeAlias = Annotated[bool, Meta(description="true or false")]
AbsolutePath: TypeAlias = Annotated[str, Meta(pattern=r"\A/", description="an absolute path")]
SecretFile: TypeAlias = Annotated[dict[Literal["file"], AbsolutePath], Meta(min_length=1)]
"""Names the file that contains a value on each node."""

_VariableName: TypeAlias = Annotated[
    str,
    Meta(pattern=r"\A(?!HACORE_)[^=]+\Z", description="without '=', and not begin with the reserved HACORE_"),
]
_VariableValue: TypeAlias = Annotated[str | SecretFile, Meta(description="a string")]
Environment: TypeAlias = Annotated[dict[_VariableName, _VariableValue], Meta(description="a map of names to strings")]


class TypeSettings(Struct, frozen=True, kw_only=True):
    """Base class of the settings of a type. ``__post_init__`` may raise ValueError with a further error."""

    stop_timeout_s: Seconds | msgspec.UnsetType = msgspec.UNSET
    """Its default is the attribute of the same name in the driver."""

    @classmethod
    def parse(cls, sid: str, config: Config) -> Self:
        """Return all settings. Raises :class:`ServiceError` with the first mistake, in one line."""
        fields = _list_fields(cls)
        for key in config:
            if key not in fields:
                known = ", ".join(name.removesuffix("_s") for name in fields)
                raise ServiceError(f"unknown key {key!r} (known: {known})", sid)
        values = {key: cls.get(sid, config, key) for key in fields}
        try:
            return cls(**values)
        except ValueError as problem:
            raise ServiceError(str(problem), sid) from None

    @classmethod
    def get(cls, sid: str, config: Config, key: str) -> Any:
        """Return one setting, or its default. Raises :class:`ServiceError` only for a mistake in this setting.

        Probes and stops use this, because they must work despite other mistakes, and without a configuration.
        """
        field = _list_fields(cls)[key]
        if key in config:
            if _has_zero_byte(config[key]):  # no argument, variable or path can contain one
                raise ServiceError(f"{key!r} contains a zero byte", sid)
            return convert_setting(repr(key.removesuffix("_s")), config[key], field.type, sid)
        if field.required:
            description = _find_description(field.type)
            advice = f"it must be {description}" if description else f"add --set {key}=VALUE"
            raise ServiceError(f"{key!r} is missing", sid, advice=advice)
        return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()

    @classmethod
    def list_types(cls) -> dict[str, Any]:
        """Return the declared type of each setting."""
        return {name: field.type for name, field in _list_fields(cls).items()}

    @classmethod
    def get_timeout_s(cls, config: Config, key: str) -> float:
        """Return a timeout that has a default; the default also replaces an invalid value."""
        return get_duration_s(config, key, _list_fields(cls)[key].default)


@cache
def _list_fields(struct: type[TypeSettings]) -> dict[str, FieldInfo]:
    return {field.name: field for field in msgspec.structs.fields(struct)}


def _has_zero_byte(value: object) -> bool:
    if isinstance(value, Mapping):
        return _has_zero_byte([*value, *value.values()])
    if isinstance(value, list | tuple):
        return any(map(_has_zero_byte, value))
    return isinstance(value, str) and "\0" in value


def convert_setting(subject: str, value: object, kind: Any, sid: str = "") -> Any:
    """Return the value as ``kind``. Raises :class:`ServiceError` about the subject, or about its wrong entry."""
    label = f"{subject}: " if subject else ""
    try:
        return msgspec.convert(value, kind)
    except (msgspec.ValidationError, UnicodeEncodeError) as problem:
        description = _find_description(kind)
        text = f"{subject} must be {description}".lstrip() if description else f"{label}{problem}"
    plain = get_args(kind)[0] if get_origin(kind) is Annotated else kind
    if get_origin(plain) is dict and isinstance(value, Mapping):
        name_kind, entry_kind = get_args(plain)
        for name, entry in value.items():
            convert_setting(f"{label}the name {name!r}", name, name_kind, sid)
            convert_setting(f"{label}{name}", entry, entry_kind, sid)
    raise ServiceError(text, sid)


def _find_description(kind: Any) -> str:
    """Return the description of a type, also of an optional one; "" if it has none."""
    match get_args(kind):
        case (_, *_, Meta(description=str(description))):
            return description
        case (given, msgspec.UnsetType):
            return _find_description(given)
    return ""


def read_text(sid: str, value: str | SecretFile) -> str:
    """Return a configured text. Raises :class:`ServiceError` if it is in a file that cannot be read."""
    try:
        return value if isinstance(value, str) else known_secrets.read(value["file"])
    except SecretFileError as problem:
        raise ServiceError(f"cannot read the secret in {problem}", sid, advice="fix that file on each node") from None
