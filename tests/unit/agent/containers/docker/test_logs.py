"""Docker's log streams: frames, read positions and resuming after an interruption."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from agent.containers.docker.logs import Entry, Frames, OutputFiles, Positions, TerminalFrames

pytestmark = pytest.mark.long


def frame(kind: int, text: bytes) -> bytes:
    return bytes([kind, 0, 0, 0]) + len(text).to_bytes(4, "big") + text


def time(number: int) -> str:
    return f"2026-11-28T03:55:{number // 10:02}.{number % 10}00000000Z"


# ---- Frames ------------------------------------------------------------------------------


@given(
    st.lists(st.tuples(st.sampled_from([1, 2]), st.binary(max_size=20)), max_size=8),
    st.lists(st.integers(1, 40), max_size=30),
)
def test_docker_log_frames_are_parsed_for_any_chunk_boundaries(texts, cuts):
    whole = b"".join(frame(kind, time(0).encode() + b" " + data) for kind, data in texts)
    frames, entries = Frames(), []
    for cut in cuts:
        entries += frames.feed(whole[:cut])
        whole = whole[cut:]
    entries += frames.feed(whole)
    assert entries == [Entry(kind - 1, time(0), data) for kind, data in texts]


@pytest.mark.parametrize(
    "data",
    [b"hello world", frame(3, b"t x"), b"\x01\0\0\0\xff\xff\xff\xff", frame(1, b"no-space")],
)
def test_invalid_docker_log_frame_raises_value_error(data):
    with pytest.raises(ValueError, match=r"invalid Docker log frame|without a timestamp"):
        Frames().feed(data)


# ---- Positions -----------------------------------------------------------------------------

ENTRIES = st.lists(
    st.tuples(
        st.sampled_from([0, 1]),
        st.integers(0, 30),
        st.integers(0, 8),
        st.binary(min_size=1, max_size=4),
    ),
    max_size=12,
)


def entries_of(drawn) -> list[Entry]:
    """Return entries in dockerd's order: each stream is monotonic, and both are nearly sorted."""
    now, newest = 0, [0, 0]
    entries = []
    for stream, step, late, data in drawn:
        now += step
        newest[stream] = max(newest[stream], now - late)
        entries.append(Entry(stream, time(newest[stream]), data))
    return entries


def told_since(entries: list[Entry], since: str) -> list[Entry]:
    """Return the entries that dockerd resends from the given time on."""
    seconds = float(since)
    if not seconds:
        return entries
    from datetime import datetime

    def of(entry: Entry) -> float:
        whole = datetime.fromisoformat(entry.time[:19] + "+00:00").timestamp()
        return whole + float(f"0.{entry.time[20:29]}")

    return [entry for entry in entries if of(entry) >= seconds]


def by_stream(entries: list[Entry]) -> list[bytes]:
    return [b"".join(e.data for e in entries if e.stream == n) for n in (0, 1)]


@given(ENTRIES, st.lists(st.integers(0, 12), max_size=4))
def test_docker_output_is_written_exactly_once_despite_stream_interruptions(drawn, breaks):
    entries = entries_of(drawn)
    positions = Positions()
    written = [b"", b""]

    def read(until: int | None) -> None:
        positions.resume()
        for entry in told_since(entries, positions.since())[:until]:
            pieces = positions.take([entry])
            for n in (0, 1):
                written[n] += pieces[n]

    for until in breaks:
        read(until)
    read(None)
    assert written == by_stream(entries)


@given(ENTRIES, st.integers(0, 12), st.integers(0, 12))
def test_docker_log_copy_resumed_from_a_stale_position_neither_loses_nor_repeats_output(
    drawn, noted_at, killed_at
):
    entries = entries_of(drawn)
    noted_at, killed_at = sorted((min(noted_at, len(entries)), min(killed_at, len(entries))))
    before = Positions()
    before.resume()
    written = before.take(entries[:noted_at])
    note = before.to_text([len(each) for each in written])
    for n, more in enumerate(before.take(entries[noted_at:killed_at])):
        written[n] += more
    after = Positions.resumed(note, [len(each) for each in written])
    after.resume()
    for n, more in enumerate(after.take(told_since(entries, after.since()))):
        written[n] += more
    assert written == by_stream(entries)


@given(ENTRIES, st.integers(0, 12), st.integers(1, 12))
def test_docker_log_tail_that_overlaps_copied_entries_neither_loses_nor_repeats_output(
    drawn, read, tail
):
    entries = entries_of(drawn)
    positions = Positions()
    written = positions.take(entries[:read])
    last = entries[-tail:]
    if len(last) == len(entries) or positions.covers(last[0]):
        positions.resume()
        for n, more in enumerate(positions.take(last)):
            written[n] += more
        assert written == by_stream(entries)


@given(ENTRIES, st.integers(0, 12), st.integers(0, 12))
def test_log_entries_resent_by_dockerd_are_written_once(drawn, at, back):
    """Cover the duplicates that dockerd sends when it rotates its log files."""
    entries = entries_of(drawn)
    times = [entry.time for entry in entries]
    resume = entries[max(0, at - back) : at]
    # In a short log, a single repeated entry looks like a new one with the same timestamp.
    assume(all(times.count(each.time) == 1 for each in resume) and len(resume) != 1)
    by_itself = {0: [e for e in resume if not e.stream], 1: [e for e in resume if e.stream]}
    assume(all(len(each) != 1 for each in by_itself.values()))
    positions = Positions()
    assert positions.take([*entries[:at], *resume, *entries[at:]]) == by_stream(entries)


def test_single_resent_docker_log_line_is_written_once():
    entries = [Entry(0, time(number), b"y\n") for number in range(100)]
    assert Positions().take([*entries[:90], *entries[89:]]) == [b"y\n" * 100, b""]


@pytest.mark.parametrize("piece", [b"y\n", b"part of a long line"])
def test_repeated_docker_output_with_the_same_timestamp_is_not_dropped_as_a_duplicate(piece):
    # Either the clock is coarse from the start, or dockerd splits a line.
    first = [Entry(0, time(0), piece)] * 2
    lines = [Entry(0, time(number), b"x\n") for number in range(1, 100)]
    entries = [*first, *lines, *[Entry(0, time(100), piece)] * 2]
    assert Positions().take(entries) == by_stream(entries)


def test_backward_clock_step_loses_no_docker_output():
    positions = Positions()
    entries = [Entry(0, time(n), b"%d" % n) for n in (50, 51, 20, 21, 22, 51, 52)]
    assert positions.take(entries[:5]) == [b"5051202122", b""]
    assert positions.take(entries[5:]) == [b"5152", b""]


@pytest.mark.parametrize("note", ["", "{", "null"])
def test_docker_log_copy_without_a_saved_position_skips_bytes_already_in_the_file(note):
    entries = [Entry(0, time(1), b"one"), Entry(1, time(1), b"e"), Entry(0, time(2), b"two")]
    after = Positions.resumed(note, [3, 0])
    assert after.since() == "0"
    assert after.take(entries) == [b"two", b"e"]


def test_docker_log_resume_after_sandbox_file_rotation_writes_only_new_entries():
    before = Positions()
    before.take([Entry(0, time(1), b"one"), Entry(0, time(2), b"two")])
    after = Positions.resumed(before.to_text([6, 0]), [0, 0])
    after.resume()
    entries = [Entry(0, time(1), b"one"), Entry(0, time(2), b"two"), Entry(0, time(3), b"three")]
    assert after.take(entries) == [b"three", b""]


# ---- Files -----------------------------------------------------------------------------------


def test_docker_log_append_writes_output_and_returns_the_file_sizes(tmp_path):
    (tmp_path / "a" / "b").mkdir(parents=True)
    files = OutputFiles(str(tmp_path), ("a", "b"), str(tmp_path / "note"))
    assert files.append([bytearray(b"one"), bytearray()]) == [3, 0]
    assert files.append([bytearray(b"two"), bytearray(b"err")]) == [6, 3]
    assert (tmp_path / "a/b/stdout").read_bytes() == b"onetwo"


def test_symlink_in_place_of_an_output_file_is_not_followed(tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "secret").write_text("")
    (tmp_path / "a" / "stdout").symlink_to(tmp_path / "secret")
    files = OutputFiles(str(tmp_path), ("a",), str(tmp_path / "note"))
    with pytest.raises(OSError):  # noqa: PT011
        files.append([bytearray(b"x"), bytearray()])
    assert (tmp_path / "secret").read_text() == ""


def test_saved_docker_log_position_is_kept_until_explicitly_deleted(tmp_path):
    files = OutputFiles(str(tmp_path), (), str(tmp_path / "note"))
    assert files.load_position() == ""
    files.save_position("x")
    assert files.load_position() == "x"
    files.forget()
    files.forget()
    assert files.load_position() == ""


@pytest.mark.parametrize("size", [1, 7, 31, 1000])
def test_docker_terminal_output_is_parsed_in_chunks_of_any_size(size):
    first, second = (f"2026-01-01T00:00:0{n}.000000000Z" for n in (1, 2))
    stream = f"{first} lo{first} ng {second} \r\n{second} end".encode()
    frames = TerminalFrames()
    entries = [e for at in range(0, len(stream), size) for e in frames.feed(stream[at : at + size])]
    found = [(each.time, each.data.decode()) for each in entries + frames.flush()]
    assert found == [(first, "lo"), (first, f"ng {second} \r\n"), (second, "end")]
