"""No secret remains in what is written to traces or shown, and hidden documents are as valid as the real ones."""

from __future__ import annotations

import json

import msgspec
import pytest

from hacore.core.documents.document_keys import MEMBERS, OWNERS, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.redaction import DocumentHider, hide_document, hide_request
from hacore.core.documents.secret_detector import is_secret
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.documents.validation import find_invalid_parts
from hacore.core.protocol.job_requests import CheckEnds, FindServices, Job
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.store_requests import Document, Snapshot, Transact
from hacore.core.protocol.worker_requests import Migrate, Probe, Start, Stop
from tests.support.permits import make_permit, make_spawn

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


def test_owner_records_remain_for_the_replay() -> None:
    value = {"awaited": ["a"], "services": {"proc:db": {"state": "guarded", "node": "a", "since": 7}}}
    assert hide_document(OWNERS, value) == value


JOB = Job("1", "proc:db", "started", CONFIG)


@pytest.mark.parametrize(
    "request_",
    [
        Transact({}, {RESOURCES: {"proc:db": SERVICE}}),
        make_spawn(JOB),
        CheckEnds(((JOB, make_permit(JOB)),)),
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
    ("name", "value"),
    [
        ("password", "a"),
        ("snmp_priv_passwd", "a"),
        ("PGPASSWORD", "a"),
        ("secret_key", 7),
        ("uri", "ldap://admin:a@host/"),
        ("hexadecimal_kg", "00ff"),
        ("erlang_cookie", "abc"),
        ("password", "password"),
        ("options", "username=u,password=x"),
        ("options", "user=u%x,ro"),
        ("options", "name=admin,secret=AQ=="),
        ("command", "PGPASSWORD=x exec sleep 9"),
        ("command", ["app", "--db-password", "x"]),
        ("command", "java -Ddb.password=x -jar app.jar"),
        ("command", "redis-server --requirepass x"),
        ("command", "ipmitool -H bmc -P x power status"),
        ("command", "PASSWORD='&x' app"),
        ("command", "curl -H X-Api-Key:x host"),
        ("command", "mysql -e 'select 1;' -px"),
        ("options", "password=$x"),
        ("key", "0123456789abcdef01"),
        ("url", "http://host/?key=1a"),
        ("pkcs11_pin", "1234"),
        ("url", "postgres://me@corp:x@host/db"),
        ("url", "jdbc:oracle:thin:scott/x@host:1521:db"),
        ("url", "https://hooks.slack.com/services/T0/B0/x"),
        ("dsn", "app:x@unix(/run/mysql.sock)/db"),
        ("arguments", ["app", "-c", "app.conf", "--password", "$x"]),
        ("command", "app --db.password x"),
        ("config", "<password>x</password>"),
        pytest.param("command", "mysql a=h1:9092," * 5000 + " -px", id="long command"),
    ],
)
def test_secret_parameters(name: str, value: JSON) -> None:
    assert is_secret(name, value)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("uri", "ldap://host:389/user@example.org"),
        ("password", {"file": "/etc/password"}),
        ("passwd_script", "/usr/bin/get"),
        ("snmp_auth_prot", "SHA"),
        ("ip", "10.0.0.1"),
        ("auth", "password"),
        ("auth", "md5"),
        ("check_passwd_use_empty", "true"),
        ("tlskey", "/etc/tls.key"),
        ("options", "credentials=/etc/cifs,sec=krb5,secretfile=/etc/ceph.key"),
        ("command", "app --tls-key /etc/app.key --auth md5"),
        ("command", "PWD=/srv app --secret-name db --tls-key server.key --proxy-pass http://a"),
        ("command", "podman run --name mongo -p 27017:27017 mongo"),
        ("arguments", ["-v", "/etc/passwd:/etc/passwd:ro"]),
        ("image", "sonarqube-community:10"),
        ("key", "0x1a"),
        ("auth", "kerberos"),
        ("command", ["sh", "-c", "app --password $PASSWORD"]),
        ("command", "app --sort-key name --private-key /etc/app.key"),
        ("command", "memcached -u memcache -p 11211"),
    ],
)
def test_public_parameters(name: str, value: JSON) -> None:
    assert not is_secret(name, value)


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


WITH_SECRET = [
    "curl 'http://host/?a=1&access_token=x'",
    "curl http://host/?key=x",
    "curl -H 'Authorization: Bearer x' host",
    "curl -H 'X-Api-Key: x' host",
    """curl -d '{"password": "x"}' host""",
    "curl -fsu admin:x host",
    "MYSQL_PWD='x' mysqladmin ping",
    "mysqladmin -uroot -px ping",
    "redis-cli -a x ping",
    "probe --password x",
    "curl -u admin:x one && curl -u admin:$PASSWORD two",
    "db 'postgres://u:$ecret@h/db'",
    "curl -u 'bob:$ecret' host",
    "db '--password=$ecret'",
    "psql -c 'select 1' 'host=h password=$ecret'",
    "sh -c 'true' && db '--password=$ecret'",
    'db --password="${X:-x}"',
    "sqlplus -s scott/x@db",
    "cqlsh -u admin -p x",
    "check_http -H host -a admin:x",
    "echo x | podman login --password-stdin",
    """psql -c "ALTER USER app PASSWORD 'x'" db""",
]
WITHOUT_SECRET = [
    "mysqladmin ping && psql -p5432",
    'PGPASSWORD="$(cat /etc/password)" psql -p5432',
    'curl -H "Authorization: Bearer $(cat /etc/token)" host',
    "sh -c 'db --password=$PW'",
    "su postgres -c 'db --password=$PW'",
    "/bin/bash -lc 'db --password=$PW'",
    "ssh host 'db --password=$PW'",
    "db 'a' --password=$PW 'b'",
    """psql -c "ALTER USER app PASSWORD '$PW'" db""",
    "psql <<END\nALTER USER app PASSWORD '$PW'\nEND",
    "# the shop's database\ndb --password=$PW 'b'",
    "db --password=${X:-} --token=${X:-$(cat /etc/token)} --tls-key ${X:-/etc/db.key} --auth ${X:-md5}",
    "probe --password-file /etc/password --port 1",
    "psql --no-password -c 'select 1'",
    "mysqladmin --protocol tcp ping",
    "grep -q app /etc/passwd && ping -a host",
]


@pytest.mark.parametrize("command", WITH_SECRET + WITHOUT_SECRET)
def test_checks_are_masked_only_with_a_secret(command: str) -> None:
    shown = mask_secrets({"health": {"command": command}})["health"]["command"]
    assert (shown == "***") == (command in WITH_SECRET)
