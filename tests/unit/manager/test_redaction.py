"""No secret remains in what is written to traces or shown, and hidden documents are as valid as the real ones."""

from __future__ import annotations

import json

import msgspec
import pytest

from hacore.core.documents.redaction import DocumentHider, hide_document, hide_request, mask_secrets
from hacore.core.documents.schema import MEMBERS, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.validation import find_invalid_parts
from hacore.core.protocol.requests import (
    JSON,
    Document,
    FindServices,
    Job,
    Migrate,
    Probe,
    Request,
    Snapshot,
    Spawn,
    Start,
    Stop,
    Transact,
)

SECRET, PIN = "s3cret", 271828
CONFIG = {
    "command": f"exec db --login {SECRET}",
    "environment": {"DATABASE": f"postgres://db:{SECRET}@host", "LINES": f"{SECRET}\n{SECRET}"},
    "parameters": {"colour": SECRET, "pin": PIN, "list": [SECRET, {"inner": SECRET}]},
    "state": SECRET,
}
DEVICE = {"agent": "fence_pdu", "parameters": {"ip": "10.0.0.1", "colour": SECRET, "agent": SECRET}}
SERVICE = {"node": "node1", "state": "stopped", "config": CONFIG}

DOCUMENTS: dict[str, tuple[str, JSON]] = {
    "service": (RESOURCES, {"proc:db": SERVICE}),
    "field of a newer version": (RESOURCES, {"proc:db": {**SERVICE, "variables": CONFIG}}),
    "health checks": (
        RESOURCES,
        {"group:a": {**SERVICE, "health": {"http": SECRET}, "member_health": {"db": {"command": SECRET}, "b": SECRET}}},
    ),
    "service that is a text": (RESOURCES, {"proc:db": SECRET}),
    "document that is a text": (RESOURCES, f"{{'a': {SECRET}"),
    "configuration that is a text": (RESOURCES, {"proc:db": {"node": "node1", "config": SECRET}}),
    "invalid service": (RESOURCES, {"proc:db": {**SERVICE, "max_restart": "x"}}),
    "device": (SETTINGS, {"scheduler": "static", "fencing": {"node1": [[DEVICE, DEVICE]]}}),
    "setting of a newer version": (SETTINGS, {"timing": {"round_s": 1}, "webhook": SECRET}),
    "device without a level": (SETTINGS, {"fencing": {"node1": [DEVICE]}}),
    "device without a node": (SETTINGS, {"fencing": DEVICE}),
    "parameter with two lines": (
        SETTINGS,
        {"fencing": {"node1": [[{"agent": "fence_pdu", "parameters": {"a": f"{SECRET}\n{SECRET}"}}]]}},
    ),
    "parameter that is a number": (
        SETTINGS,
        {"fencing": {"node1": [[{"agent": "fence_pdu", "parameters": {"a": PIN}}]]}},
    ),
    **{
        f"check {name}": (RULES, {"gateway": {"type": "node-check", "resources": ["proc:db"], "check": check}})
        for name, check in {
            "by command": {"command": f"login {SECRET}", "retries": 2},
            "by HTTP": {"http": f"http://host/?key={SECRET}"},
            "with an invalid URL": {"http": SECRET},
            "with a URL that is a number": {"http": PIN},
            "with a misspelled key": {"comand": SECRET},
            "that is a text": SECRET,
        }.items()
    },
    "copy made by an operator": ("resources.old", {"proc:db": SERVICE}),
}


def as_text(value: object) -> str:
    return json.dumps(value, default=repr) + repr(value)


@pytest.mark.parametrize("case", DOCUMENTS)
def test_documents_have_no_secrets_and_stay_as_valid_as_they_were(case: str) -> None:
    key, value = DOCUMENTS[case]
    real = Snapshot({key: Document(value, 7)}, 7)
    hidden = msgspec.json.decode(msgspec.json.encode(DocumentHider().hide_snapshot(real)), type=Snapshot)
    assert SECRET not in as_text(hidden)
    assert str(PIN) not in as_text(hidden)
    assert find_invalid_parts(hidden) == find_invalid_parts(real), "a replayed daemon must report the same"


def test_earlier_values_do_not_affect_how_a_document_is_hidden() -> None:
    changes: list[JSON] = [{"max_restart": 1}, {"max_restart": True}, {"max_restart": 1.0}, {"config": "\ud800"}]
    services = [(RESOURCES, {"proc:a": SERVICE, "proc:db": SERVICE | change}) for change in changes]
    hider = DocumentHider()
    for key, value in (*DOCUMENTS.values(), *services):
        assert msgspec.json.encode(hider.hide_value(key, value)) == msgspec.json.encode(hide_document(key, value))


def test_public_parts_remain() -> None:
    shown = hide_document(RESOURCES, {"proc:db": SERVICE})["proc:db"]
    assert {**shown, "config": CONFIG} == SERVICE
    assert shown["config"].keys() == CONFIG.keys()
    settings = {"scheduler": "static", "fencing": {"node1": [[DEVICE]]}}
    assert hide_document(SETTINGS, settings)["fencing"]["node1"][0][0]["agent"] == "fence_pdu"
    for key, value in ((STATUS, {"nodes": {"config": "online"}}), (MEMBERS, ["a"]), ("lock/manager", {"owner": "a"})):
        assert hide_document(key, value) == value


JOB = Job("1", "proc:db", "started", CONFIG)


@pytest.mark.parametrize(
    "request_",
    [
        Transact({}, {RESOURCES: {"proc:db": SERVICE}}),
        Spawn(JOB),
        FindServices((JOB,)),
        Probe("proc:db", CONFIG),
        Start("proc:db", CONFIG),
        Stop("proc:db", CONFIG, 1.0),
        Migrate("proc:db", CONFIG, "node2"),
    ],
    ids=lambda request: type(request).__name__,
)
def test_requests_have_no_secrets(request_: Request[object]) -> None:
    hidden = hide_request(request_)
    assert SECRET in as_text(request_)
    assert SECRET not in as_text(hidden)
    assert type(hidden) is type(request_)


@pytest.mark.parametrize(
    ("name", "value", "secret"),
    [
        ("password", "a", True),
        ("snmp_priv_passwd", "a", True),
        ("PGPASSWORD", "a", True),
        ("secret_key", 7, True),
        ("uri", "ldap://admin:a@host/", True),
        ("uri", "ldap://host:389/user@example.org", False),
        ("password", {"file": "/etc/password"}, False),
        ("passwd_script", "/usr/bin/get", False),
        ("snmp_auth_prot", "SHA", False),
        ("ip", "10.0.0.1", False),
        ("hexadecimal_kg", "00ff", True),
        ("erlang_cookie", "abc", True),
        ("password", "password", True),
        ("auth", "password", False),
        ("auth", "md5", False),
        ("check_passwd_use_empty", "true", False),
        ("tlskey", "/etc/tls.key", False),
        ("options", "username=u,password=x", True),
        ("options", "user=u%x,ro", True),
        ("options", "name=admin,secret=AQ==", True),
        ("options", "credentials=/etc/cifs,sec=krb5,secretfile=/etc/ceph.key", False),
        ("command", "PGPASSWORD=x exec sleep 9", True),
        ("command", ["app", "--db-password", "x"], True),
        ("command", "java -Ddb.password=x -jar app.jar", True),
        ("command", "redis-server --requirepass x", True),
        ("command", "ipmitool -H bmc -P x power status", True),
        ("command", "app --tls-key /etc/app.key --auth md5", False),
        ("command", "PASSWORD='&x' app", True),
        ("command", "curl -H X-Api-Key:x host", True),
        ("command", "mysql -e 'select 1;' -px", True),
        ("options", "password=$x", True),
        ("command", "PWD=/srv app --secret-name db --tls-key server.key --proxy-pass http://a", False),
        ("command", "podman run --name mongo -p 27017:27017 mongo", False),
        ("arguments", ["-v", "/etc/passwd:/etc/passwd:ro"], False),
        ("image", "sonarqube-community:10", False),
        ("key", "0x1a", False),
        ("key", "0123456789abcdef01", True),
        ("url", "http://host/?key=1a", True),
        ("auth", "kerberos", False),
        ("pkcs11_pin", "1234", True),
        ("url", "postgres://me@corp:x@host/db", True),
        ("url", "jdbc:oracle:thin:scott/x@host:1521:db", True),
        ("url", "https://hooks.slack.com/services/T0/B0/x", True),
        ("dsn", "app:x@unix(/run/mysql.sock)/db", True),
        ("arguments", ["app", "-c", "app.conf", "--password", "$x"], True),
        ("command", ["sh", "-c", "app --password $PASSWORD"], False),
        ("command", "app --sort-key name --private-key /etc/app.key", False),
        ("command", "app --db.password x", True),
        ("command", "memcached -u memcache -p 11211", False),
        ("config", "<password>x</password>", True),
        pytest.param("command", "mysql a=h1:9092," * 5000 + " -px", True, id="long command"),
    ],
)
def test_secret_parameters(name: str, value: JSON, secret: bool) -> None:
    assert is_secret(name, value) == secret


@pytest.mark.parametrize(
    "variables", [f"A={SECRET}", [f"A={SECRET}"], {"A": [SECRET]}, {"A": {"file": "/a", "b": SECRET}}]
)
def test_operators_see_no_malformed_environment(variables: JSON) -> None:
    assert SECRET not in as_text(mask_secrets({"environment": variables}))


def test_node_may_be_named_like_a_secret() -> None:
    rule = {"type": "node-affinity", "nodes": {"compass": 2}}
    assert mask_secrets(rule) == rule


def test_operators_see_no_environment_and_no_passwords() -> None:
    config = {
        "agent": "heartbeat:pgsql",
        "environment": {"A": SECRET, "B": {"file": "/b"}},
        "parameters": {"rep_password": SECRET, "port": 5432},
    }
    assert mask_secrets(config) == {
        "agent": "heartbeat:pgsql",
        "environment": {"A": "***", "B": {"file": "/b"}},
        "parameters": {"rep_password": "***", "port": 5432},
    }


@pytest.mark.parametrize(
    ("command", "is_masked"),
    [
        ("curl 'http://host/?a=1&access_token=x'", True),
        ("curl http://host/?key=x", True),
        ("curl -H 'Authorization: Bearer x' host", True),
        ("curl -H 'X-Api-Key: x' host", True),
        ("""curl -d '{"password": "x"}' host""", True),
        ("curl -fsu admin:x host", True),
        ("MYSQL_PWD='x' mysqladmin ping", True),
        ("mysqladmin -uroot -px ping", True),
        ("redis-cli -a x ping", True),
        ("probe --password x", True),
        ("curl -u admin:x one && curl -u admin:$PASSWORD two", True),
        ("sqlplus -s scott/x@db", True),
        ("cqlsh -u admin -p x", True),
        ("check_http -H host -a admin:x", True),
        ("echo x | podman login --password-stdin", True),
        ("""psql -c "ALTER USER app PASSWORD 'x'" db""", True),
        ("mysqladmin ping && psql -p5432", False),
        ('PGPASSWORD="$(cat /etc/password)" psql -p5432', False),
        ('curl -H "Authorization: Bearer $(cat /etc/token)" host', False),
        ("probe --password-file /etc/password --port 1", False),
        ("psql --no-password -c 'select 1'", False),
        ("mysqladmin --protocol tcp ping", False),
        ("grep -q app /etc/passwd && ping -a host", False),
    ],
)
def test_checks_are_masked_only_with_a_secret(command: str, is_masked: bool) -> None:
    assert (mask_secrets({"health": {"command": command}})["health"]["command"] == "***") == is_masked
