"""Which of etcd's errors show that a request was not carried out, so that it may be sent again."""

import json
from http import HTTPStatus

from hacore.node.stores.etcd_connection import EtcdEndpoint, NoAnswerError
from hacore.node.stores.etcd_gateway import refusal_error

INVALID_ARGUMENT = 3


def test_request_whose_login_predates_a_change_of_the_users_may_be_sent_again() -> None:
    body = json.dumps({"code": INVALID_ARGUMENT, "message": "etcdserver: revision of auth store is old"})
    error = refusal_error(EtcdEndpoint("http://127.0.0.1:2379"), HTTPStatus.BAD_REQUEST, body.encode())
    assert isinstance(error, NoAnswerError)
    assert not error.sent
