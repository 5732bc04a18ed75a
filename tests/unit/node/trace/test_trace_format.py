"""Readers restore shortened trace lines exactly, or report that they cannot."""

import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from hacore.core.documents.redaction import EncodedValue, hide_request, to_json_text
from hacore.core.protocol.job_requests import (
    CollectOutcomes,
    ExitNotice,
    Facility,
    HangingJob,
    HangNotice,
    Job,
    Outcome,
    Permit,
    ProgressNotice,
)
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.service_results import WHOLE, Busy, Health
from hacore.node.trace.format import LineSeries, request_line
from hacore_lab.trace_check.decoding import as_recorded, decode_answer
from hacore_lab.trace_check.reader import decode_lines, read_traces

HEAD = {"node": "node1", "daemon": "crm", "request": "DescribeServices"}
KEYS = st.sampled_from(["a", "b", "delta", '"ä'])
VALUES = st.recursive(
    st.sampled_from([None, 0, 0.0, -0.0, False, 1, 1.0, True, "", "{", [], [1], [True], [1, 0], [{"a": None}]]),
    lambda values: st.dictionaries(KEYS, values),
    max_leaves=8,
)


def encode_below(value: JSON, depth: int) -> EncodedValue:
    if depth and isinstance(value, dict):
        return {key: encode_below(item, depth - 1) for key, item in value.items()}
    return to_json_text(value)


def encode_series(answers: list[JSON], depth: int = 0) -> list[bytes]:
    series = LineSeries()
    return [
        series.encode({"t": t, **HEAD, "series": "test"}, {"answer": encode_below(answer, depth)})
        for t, answer in enumerate(answers)
    ]


@given(st.lists(st.dictionaries(KEYS, VALUES), min_size=2, max_size=6), st.integers(0, 2))
@example([{"a": 1}, {"a": True}, {"a": 1.0}, {"a": None}, {}, None, {}], 0)
@example([{"a": 1, "b": 1}, {"b": 1, "a": 1}, {"c": 1, "b": 1, "d": 1, "a": 1}], 1)
def test_round_trip_keeps_types_and_order(answers: list[JSON], depth: int) -> None:
    lines = [line for _, line in decode_lines(b"\n".join(encode_series(answers, depth)))]
    assert repr(lines) == repr([{"t": t, **HEAD, "answer": answer} for t, answer in enumerate(answers)])


@pytest.mark.parametrize("fault", ["lost", "truncated", "changed"])
@pytest.mark.parametrize("position", [0, 1])
def test_deltas_without_their_base_are_reported(tmp_path: Path, fault: str, position: int) -> None:
    texts = encode_series([{"a": f"value{number}"} for number in range(4)]) + encode_series([{"b": 1}, {"b": 2}])
    text = texts[position]
    texts[position] = {"lost": b"", "truncated": text[:-3], "changed": text.replace(b"value", b"other")}[fault]
    (path := tmp_path / "crm.jsonl").write_bytes(b"\n".join(texts))
    traces = read_traces([path])
    (run,) = traces.process_runs
    dependent = {f"{path}:{number}" for number in range(position + 2, 5)}
    assert {it.lines[0] for it in traces.malformed if "base is missing" in it.text} == dependent
    assert dependent.isdisjoint(line.place for line in run.lines)
    assert [line.fields["answer"] for line in run.lines[-2:]] == [{"b": 1}, {"b": 2}]


@pytest.mark.parametrize("delta", [1, {"b": []}, {"b": [1]}, {"b": [1, "x"]}, {"a": [1, 0]}, {"a": {}}, [1, 2, 3]])
def test_malformed_delta_is_not_applied(delta: JSON) -> None:
    first, second = encode_series([{"a": 1}, {"a": 2}])
    damaged = msgspec.json.decode(second) | {"delta": {"answer": delta}}
    assert dict(decode_lines(first + b"\n" + msgspec.json.encode(damaged)))[2] == damaged


CONFIG = {"command": "s3cret"}
JOB = Job("1", "proc:a", "started", CONFIG, timeout_s=0.0, here=False, checks={"": CONFIG})
OUTCOME = Outcome("1", "proc:a", "success", busy=Busy("backup"), holder="node2")
FIELD_VALUES = {
    "Job": JOB,
    "tuple[Job, ...]": (JOB,),
    "tuple[tuple[Job, Permit], ...]": ((JOB, Permit("proc:a", 1)),),
    "Mapping[str, JSON]": CONFIG,
}
REQUESTS: list[Any] = [
    kind
    for kind in Request.__subclasses__()
    if kind.__module__.startswith("hacore.core.protocol.")
    and kind is getattr(sys.modules[kind.__module__], kind.__name__)
]
REQUESTS_WITH_JOBS = [kind for kind in REQUESTS if any("Job" in text for text in kind.__annotations__.values())]


@pytest.mark.parametrize("kind", [CollectOutcomes, *REQUESTS_WITH_JOBS])
def test_lines_lack_secrets_and_defaults(kind: Any) -> None:
    assert {text for text in kind.__annotations__.values() if "Job" in text} <= FIELD_VALUES.keys()
    request = kind(*map(FIELD_VALUES.get, kind.__annotations__.values()))
    answer = (OUTCOME,) if "Outcome" in str(kind.__orig_bases__) else None
    line = as_recorded(request_line(hide_request(request), answer))
    assert not [text for text in ("s3cret", "retries_left", "is_absent") if text in repr(line)]


def test_notices_keep_their_types_and_their_order_among_outcomes() -> None:
    answer = (
        ProgressNotice("proc:a", {WHOLE: Health("failed")}),
        OUTCOME,
        ExitNotice("proc:a"),
        HangNotice(HangingJob("proc:a")),
        *map(HangNotice, Facility),
    )
    line = as_recorded(request_line(CollectOutcomes(), answer))
    assert decode_answer(line["request"], line["answer"]) == answer
