"""Permits and receipts are plain data, so only these tests keep other modules from making their own."""

import ast

import pytest

from hacore.core.documents.document_keys import COMMANDS
from hacore.core.documents.instructions import ConfirmOff, parse_instruction
from hacore.interlock.locks import Lock, agent_lock_key
from tests.support.repository import ROOT
from tests.unit.interlock.interlock_bench import MasterBench, Site

RIGHTS = {"may_start", "wants_receipt", "was_left_alone"}


def get_name(call):
    return ast.unparse(call.func).rpartition(".")[2]


def get_keywords(call):
    return {keyword.arg for keyword in call.keywords}


def is_permit(node):
    """Whether the code makes a permit with more than a service and a number, or changes the rights of one."""
    if isinstance(node, ast.alias):
        return node.name == "Permit" and node.asname is not None
    if not isinstance(node, ast.Call):
        return False
    if get_name(node) == "replace":
        is_of_permit = bool(node.args) and ast.unparse(node.args[0]).endswith("permit")
        return is_of_permit or not RIGHTS.isdisjoint(get_keywords(node))
    has_more = len(node.args) > 2 or any(isinstance(argument, ast.Starred) for argument in node.args)
    return get_name(node) == "Permit" and (has_more or not get_keywords(node) <= {"sid", "number"})


def is_receipt(node):
    """Whether the code makes or changes a receipt. Any code may ask a permit for one that shows no end."""
    if isinstance(node, ast.alias):
        return node.name == "Receipt" and node.asname is not None
    if not isinstance(node, ast.Call):
        return False
    if get_name(node) == "replace":
        return "has_ended" in get_keywords(node) or (bool(node.args) and ast.unparse(node.args[0]).endswith("receipt"))
    is_method = isinstance(node.func, ast.Attribute)
    if is_method and get_name(node) == "make_receipt":
        return [*map(ast.unparse, node.keywords)] != ["has_ended=False"]
    return get_name(node) == "Receipt"


def has_code(source, matches):
    return any(map(matches, ast.walk(ast.parse(source))))


def find_modules(matches):
    sources = {path: path.read_text() for path in (ROOT / "hacore").rglob("*.py")}
    words = ("permit", "receipt", "has_ended", *RIGHTS)
    candidates = (path for path, source in sources.items() if any(word in source.lower() for word in words))
    return {str(path.relative_to(ROOT)) for path in candidates if has_code(sources[path], matches)}


def test_only_the_ownership_makes_a_permit_that_allows_anything():
    assert find_modules(is_permit) == {"hacore/interlock/ownership.py"}


def test_only_the_release_and_the_permits_make_a_receipt():
    assert find_modules(is_receipt) == {"hacore/core/operations/release.py", "hacore/interlock/permits.py"}


@pytest.mark.parametrize(
    ("source", "matches", "is_found"),
    [
        ("Permit(sid, 0)", is_permit, False),
        ("Permit(sid, 0, True)", is_permit, True),
        ("job_requests.Permit(sid, 0, target=node)", is_permit, True),
        ("Permit(*fields)", is_permit, True),
        ("Permit(**fields)", is_permit, True),
        ("replace(old, may_start=True)", is_permit, True),
        ("replace(use.permit, target=node)", is_permit, True),
        ("from job_requests import Permit as Ticket", is_permit, True),
        ("Receipt(sid, 0, True, move)", is_receipt, True),
        ("replace(old, has_ended=True)", is_receipt, True),
        ("use.make_receipt(has_ended=is_gone)", is_receipt, True),
        ("use.make_receipt(has_ended=False)", is_receipt, False),
    ],
)
def test_forgery_is_found(source, matches, is_found):
    assert has_code(source, matches) == is_found


def test_interlock_expects_the_text_that_the_command_queues():
    """The interlock reads the queue without the module of the instructions, which it does not trust."""
    site = Site()
    revision = site.put(agent_lock_key("a"), Lock("a"))
    site.confirm_off("a")
    assert parse_instruction(site.get(COMMANDS)["queue"][0]["text"]) == ConfirmOff("a", revision)
    master = MasterBench(site)
    assert not master.fence("a")
    master.accept_confirmation("a")
    assert master.fence("a")
