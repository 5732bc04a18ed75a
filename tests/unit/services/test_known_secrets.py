"""The passwords within commands, URLs and variables are removed from what programs print."""

from pathlib import Path

import pytest

from hacore.core.documents.checks import Check
from hacore.core.operations.driver import Config
from hacore.core.protocol.reasons import Cause, Reason
from hacore.services import known_secrets
from hacore.services.check_runner import run_check
from hacore.services.execution.helper_process import run
from hacore.services.local_host import LocalHost
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def forget_secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_secrets, "_spellings", {})


def publish(output: str) -> str:
    return known_secrets.make_public(Reason(Cause.FAILED, "", "failed", output)).output


@pytest.mark.parametrize(
    ("command", "secret"),
    [
        ("exec app --password=CANARY1 --port 80", "CANARY1"),
        ("app --password CANARY1; other", "CANARY1"),
        ("app --password 'two  CANARY words'", "two  CANARY words"),
        ("app '--password=two CANARY words'", "two CANARY words"),
        (r"app --password=two\ CANARY", "two CANARY"),
        ("app --password='it'\\''s CANARY'", "it's CANARY"),
        (r'app --password "CANARY\$1\`2"', "CANARY$1`2"),
        (r'mysql -u shop -p"CANARY\$1" shop', "CANARY$1"),
        (r'curl -u "shop:CANARY\$1" h', "CANARY$1"),
        (r'app "postgres://shop:CANARY\$1@db/shop"', "CANARY$1"),
        (r"app --password=CANARY\&1; other", "CANARY&1"),
        (r"x=$(app --secret CANARY\&1)", "CANARY&1"),
        ("# it's the shop\napp --password='it'\\''s CANARY'", "it's CANARY"),
        ("app --password='$CANARY;&,1'", "$CANARY;&,1"),
        ("""sh -c "app --token 'a CANARY'" """, "a CANARY"),
        ("PGPASSWORD=CANARY1 psql", "CANARY1"),
        ("mysql -u shop -pCANARY1 shop", "CANARY1"),
        ("true && redis-cli -a CANARY1 ping", "CANARY1"),
        ("curl -u shop:CANARY1 http://127.0.0.1/", "CANARY1"),
        ("curl -H 'Authorization: Bearer CANARY1' http://127.0.0.1/", "CANARY1"),
        ("curl 'http://127.0.0.1/?token=CANARY%2F1&page=2'", "CANARY/1"),
        ("mount -o user=shop,password=CANARY1,ro //a/b /c", "CANARY1"),
        ("app postgres://shop:CANARY%40%c3%a4@db/shop", "CANARY@\xe4"),
        ("app postgres://shop:CANARY%40%c3%a4@db/shop", "CANARY%40%c3%a4"),
        ("app postgres://shop:p@CANARY@db/shop", "p@CANARY"),
        ("""app --config '{"password": "CANARY 1"}'""", "CANARY 1"),
        ("db 'postgres://u:$CANARY1@h/db'", "$CANARY1"),
        ("curl -u 'bob:$CANARY1' h", "$CANARY1"),
        ("db '--password=$CANARY1'", "$CANARY1"),
        ("curl -u bob:p@CANARY h", "p@CANARY"),
        ("app jdbc:oracle:thin:scott/CANARY1@h:1521/x", "CANARY1"),
        ("sqlplus scott/CANARY1@orcl", "CANARY1"),
        ("app 'my-user:CANARY1@tcp(h:3306)/db'", "CANARY1"),
        ("app --auth bob:CANARY1", "CANARY1"),
        ("app --auth 'bob:CANARY 1'", "CANARY 1"),
        ("app --password=${PW:-CANARY1}", "CANARY1"),
        ('app --password="${X:-CANARY 1}"', "CANARY 1"),
        ("app postgres://u:${X:-CANARY1}@h/db", "CANARY1"),
        ("app 'Server=h;Pwd={CANARY; }}1};User=x'", "CANARY; }1"),
        (["app", "--password", "two CANARY words"], "two CANARY words"),
        (["-e", "DB_PASSWORD=CANARY1", "-v", "/a:/b"], "CANARY1"),
    ],
)
def test_secret_in_a_command(command: str | list[str], secret: str) -> None:
    known_secrets.remember_config({"command": command})
    assert publish(f"app has refused <{secret}> on port 80") == "app has refused <***> on port 80"


@pytest.mark.parametrize(
    "config",
    [
        {"environment": {"DATABASE_URL": "postgres://shop:CANARY%21@db/shop"}},
        {"parameters": {"binary_options": "--password=CANARY!"}},
        {"member": {"command": "app --password=CANARY!"}},
    ],
)
def test_each_operation_learns_the_secrets(tmp_path: Path, config: Config) -> None:
    LocalHost(tmp_path, "node1").list_parts("proc:web", config)
    assert publish("login with CANARY! to postgres") == "login with *** to postgres"


def test_password_of_a_url_in_a_file(tmp_path: Path) -> None:
    (tmp_path / "url").write_text("postgres://shop:CANARY%21@db/shop\n")
    known_secrets.remember_config({"environment": {"DATABASE": {"file": str(tmp_path / "url")}}})
    wait_until(lambda: publish("password=CANARY! user=shop") == "password=*** user=shop")


def test_environment_file(tmp_path: Path) -> None:
    (tmp_path / "default").write_text('USER=shop\nDB_PASSWORD="CANARY 1"\n')
    known_secrets.remember_environment_file(tmp_path / "default")
    assert publish("shop, CANARY 1.") == "shop, ***."


def test_rest_of_a_command_stays_readable() -> None:
    known_secrets.remember_config({"command": 'cd /srv/shop\napp --password=CANARY1 --token="$(cat /etc/token)"'})
    text = "cd /srv/shop: $(cat /etc/token) has failed"
    assert publish(text) == text


@pytest.mark.parametrize(
    ("output", "shown"),
    [
        ("refused CANAR", "refused ***"),
        ("refused CANARY-12...", "refused ***..."),
        ("refused CANARY\n-12345 again", "refused ***\n*** again"),
        ("...RY-12345 again", "...*** again"),
    ],
)
def test_secret_that_is_cut(output: str, shown: str) -> None:
    known_secrets.remember_command("app --password=CANARY-12345")
    assert publish(output) == shown


def test_check_does_not_report_its_password() -> None:
    result = run_check(Check(command="echo refused: --password=CANARY1; exit 3"))
    assert result.reason == "refused: --password=*** (exit code 3)"


def test_helper_that_cuts_a_secret() -> None:
    known_secrets.remember_command("app --password=CANARY-12345")
    assert run("", ["sh", "-c", "echo refused CANARY-1; exit 1"], 60).reason == "refused *** (exit code 1)"


@pytest.mark.parametrize(
    ("subject", "text", "advice"),
    [
        ("unit:postgresql", "postgresql.service has failed", "run `journalctl -u postgresql.service`"),
        ("unit:db", "postgres@15-main.service has failed.", "see `journalctl -u postgres@15-main.service`"),
        ("unit:shop1", "shop1.service has failed", "run `hacore start unit:shop1`"),
        ("proc:db", "its data is on /srv/postgres, which is not mounted", "run `mount /srv/postgres`"),
        ("drbd:postgres", "drbd:postgres is outdated", "run `drbdadm adjust postgres`; see docs/recipes/postgresql.md"),
    ],
)
def test_password_that_is_part_of_a_name(subject: str, text: str, advice: str) -> None:
    known_secrets.remember_command("app --db postgres://postgres:postgres@db/app --password shop1")
    reason = Reason(Cause.FAILED, subject, text, advice=advice)
    assert known_secrets.make_public(reason) == reason


@pytest.mark.parametrize(
    "text",
    [
        "refused postgres.",
        "mysql -ppostgres",
        "u%3Apostgres%40db",
        "postgresis wrong",
        "GET /login/postgres",
        "u:postgres@db.service",
        "postgres@db.service.consul",
        "tunnel@CANARY1.service",
        "CANARY postgres.service",
    ],
)
def test_names_do_not_uncover_a_password(text: str) -> None:
    known_secrets.remember_command("app --password postgres --token CANARY1 --secret 'CANARY postgres.service'")
    advice = "run `drbdadm adjust postgres` in /CANARY1"
    public = known_secrets.make_public(Reason(Cause.FAILED, "drbd:postgres", text, text, advice))
    assert "postgres" not in public.text + public.output
    assert "CANARY" not in str(public)


def test_password_in_the_name_of_an_unrelated_unit() -> None:
    known_secrets.remember_command("app --password postgres")
    reason = Reason(Cause.FAILED, "proc:web", "cannot reach postgres@db.service")
    assert known_secrets.make_public(reason).text == "cannot reach ***@db.service"


def test_password_in_advice() -> None:
    known_secrets.remember_command("app --password postgres")
    reason = Reason(Cause.FAILED, "proc:db", "failed", advice="try postgres, or u:postgres@db")
    assert known_secrets.make_public(reason).advice == "try ***, or u:***@db"
