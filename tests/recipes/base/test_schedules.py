"""Schedules divide time without a gap, also where the clocks change."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import SimpleNamespace
from zoneinfo import ZoneInfo, available_timezones, reset_tzpath

import pytest
from hypothesis import given, settings, strategies as st

import paxoskv
from paxoskv import BadRequest
from paxoskv.kv.recipe_keys.job_runs import parse_run
from paxoskv.recipes.base import schedules
from paxoskv.recipes.base.schedules import to_schedule

CHANGES = {
    "Europe/Berlin": ("2027-03-28", "2027-10-31"),
    "America/Santiago": ("2026-04-05", "2026-09-06"),  # at midnight
    "America/Havana": ("2026-03-08", "2026-11-01"),  # midnight comes twice
    "Australia/Lord_Howe": ("2026-04-05", "2026-10-04"),  # by half an hour
}


def midnight_s(day):
    return datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp()


def starts(cron, day, count):
    schedule = to_schedule(None, cron, "Europe/Berlin")
    periods = [schedule.at(midnight_s(day))]
    while len(periods) < count:
        periods.append(schedule.after(periods[-1]))
    return [f"{datetime.fromtimestamp(period.start_s, schedule.zone):%d %H:%M%z}" for period in periods]


def test_a_time_that_is_skipped_or_repeated_comes_once():
    assert starts("30 2 * * *", "2027-03-28", 3) == ["27 02:30+0100", "28 03:00+0200", "29 02:30+0200"]
    assert starts("30 2 * * *", "2027-10-31", 3) == ["30 02:30+0200", "31 02:30+0200", "01 02:30+0100"]
    assert starts("@hourly", "2027-10-31", 3) == ["31 02:00+0200", "31 02:00+0100", "31 03:00+0100"]


def read_the_clock(zone, around_s, minutes, hours, follows_clocks):
    """Yield the times at which a person would start the job who looks at the clock every quarter of an hour."""
    latest, step = None, timedelta(minutes=15)
    for time_s in range(around_s - 27 * 3600, around_s + 27 * 3600, 900):
        now = datetime.fromtimestamp(time_s, zone).replace(tzinfo=None)
        latest = latest or now
        passed = [now] if follows_clocks else [now - step * back for back in range((now - latest) // step)]
        latest = max(latest, now)
        if any(one.minute in minutes and one.hour in hours for one in passed):
            yield time_s


@pytest.mark.parametrize(
    "zones",
    [
        [*CHANGES, "Pacific/Chatham", "Antarctica/Troll", "Europe/Dublin"],
        pytest.param(sorted(available_timezones()), marks=pytest.mark.long),
    ],
    ids=["odd", "all"],
)
@pytest.mark.parametrize(
    ("cron", "minutes", "hours"),
    [
        ("0 30 2 * * *", [30], [2]),
        ("0,45 0-3,23 * * *", [0, 45], [0, 1, 2, 3, 23]),
        ("*/30 2 * * *", [0, 30], [2]),
        ("0 15 */3 * * *", [15], range(0, 24, 3)),
    ],
)
def test_the_periods_are_those_on_the_clock_of_the_zone(zones, cron, minutes, hours):
    days_s = range(int(midnight_s("2027-01-01")), int(midnight_s("2028-01-01")), 86400)
    for zone in map(ZoneInfo, zones):
        schedule = to_schedule(None, cron, zone)
        offsets = {day_s: datetime.fromtimestamp(day_s, zone).utcoffset() for day_s in days_s}
        changes_s = [after for before, after in pairwise(days_s) if offsets[before] != offsets[after]]
        for day_s in changes_s or days_s[:1]:
            hours_s = range(day_s - 86400, day_s + 1, 3600)
            change_s = next(one for one in hours_s if datetime.fromtimestamp(one, zone).utcoffset() == offsets[day_s])
            near_s = range(change_s - 9000, change_s + 9000, 850) if changes_s else ()
            for start_s, end_s in pairwise(read_the_clock(zone, change_s, minutes, hours, "*/" in cron)):
                times_s = (start_s, end_s - 0.5, *(one for one in near_s if start_s <= one < end_s))
                found = set(map(schedule._find, times_s))
                assert found == {(start_s, start_s, end_s)}, zone


@pytest.mark.parametrize("zone", CHANGES)
@pytest.mark.parametrize("when", [86400, "@daily", "30 2 * * *", "0,15 0-3 * * *", "*/45 * * * *", "0 30 2 * * *"])
def test_all_hosts_agree_on_the_periods_whenever_they_look(zone, when):
    arguments = (None, when, zone) if isinstance(when, str) else (when, None, ZoneInfo(zone))
    for day in CHANGES[zone]:
        times_s = [midnight_s(day) + 899.5 * step for step in range(-110, 110)]
        periods = [to_schedule(*arguments).at(time_s) for time_s in times_s]
        assert all(period.start_s <= time_s < period.end_s for period, time_s in zip(periods, times_s, strict=True))
        for before, period in pairwise(dict.fromkeys(periods)):
            assert before.end_s <= period.start_s
            assert before.number < period.number
            assert to_schedule(*arguments).numbered(period.number) == period


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        ((None, None, None), TypeError, "either period_s or cron"),
        ((60, "@daily", None), TypeError, "either period_s or cron"),
        (("0 3 * * *", None, None), TypeError, r"pass cron='0 3 \* \* \*'"),
        ((None, 60, None), TypeError, "must be a str"),
        ((None, "0 24 * * *", None), BadRequest, "bad hour.* every day$"),
        ((None, "@reboot", None), BadRequest, "wrong number of fields"),
        ((None, "0 0 30 2 *", None), BadRequest, "bad day-of-month"),
        ((None, "0 0 */31 2 1#5", None), BadRequest, "no day matches"),
        ((None, "0," * 200 + "0 * * * *", None), BadRequest, "more than 400 characters"),
        ((None, "0 30 2 ? * MON", None), BadRequest, r"as in '0 30 2 \* \* MON'"),
        ((None, "30 2 ? * MON", None), BadRequest, r"write \* for"),
        ((None, "30 2 1 * ?", None), BadRequest, r"write \* for"),
        ((None, "0 12 * * ? *", None), BadRequest, "no field for the year"),
        ((None, "CRON_TZ=Asia/Tokyo @daily", None), BadRequest, "write '@daily', and .* timezone='Asia/Tokyo'"),
        ((None, "@every 5m", None), BadRequest, "period_s"),
        ((None, "* 2 * 3 0L", "Europe/Berlin"), BadRequest, "skips all times"),
        ((181 * 86400, None, None), BadRequest, "180 days"),
        ((None, "@daily", "Berlin"), BadRequest, "no time zone 'Berlin'"),
        ((None, "@daily", "Europe"), BadRequest, "no time zone"),
        ((None, "@daily", ""), BadRequest, "no time zone"),
        ((None, "@daily", 2), TypeError, "must be a name"),
        ((3600, None, "Europe/Berlin"), BadRequest, "whole days"),
    ],
)
def test_a_wrong_schedule_is_refused_with_its_cause(arguments, error, words):
    with pytest.raises(error, match=words):
        to_schedule(*arguments)


@pytest.mark.parametrize(
    ("cron", "unit", "length"),
    [
        ("*/{} * * * * *", "seconds", 60),
        ("*/{} * * * *", "minutes", 60),
        ("0 5,0-59/{} * * * *", "minutes", 60),
        ("0 3/{} * * *", "hours", 24),
        ("0 0 */{} * *", "days", 31),
        ("0 0 1 jan-dec/{} *", "months", 12),
        ("0 0 * * */{}", "weekdays", 7),
    ],
)
def test_a_step_may_be_as_long_as_its_field_but_no_longer(cron, unit, length):
    assert to_schedule(None, cron.format(length), None).name == f"{cron.format(length)} UTC"
    with pytest.raises(BadRequest, match=f"more often than every {length + 1} {unit}, .* as period_s"):
        to_schedule(None, cron.format(length + 1), None)


@pytest.mark.parametrize("api", [paxoskv, paxoskv.sync], ids=["asyncio", "sync"])
def test_a_job_with_a_long_step_is_refused_when_it_is_defined(api):
    kv = api.connect("127.0.0.1:1")
    with pytest.raises(BadRequest, match="period_s"):
        api.PeriodicJob(kv, "name", cron="*/90 * * * *")
    with pytest.raises(BadRequest, match="period_s"):
        api.Scheduler(kv).job("name", cron="*/90 * * * *")(lambda: None)


@pytest.mark.parametrize(
    ("cron", "days"),
    [
        ("0 22 1-7 * sat", [1, 2, 3, 4, 5, 6, 7, 13, 20, 27]),
        ("0 22 * * sat#1", [6]),
        ("0 22 */2 * sat", [13, 27]),
        ("0 22 * * 0", [7, 14, 21, 28]),
    ],
)
def test_either_the_day_or_the_weekday_suffices_unless_one_begins_with_a_star(cron, days):
    schedule = to_schedule(None, cron, None)
    march = {day: datetime(2027, 3, day, 22, tzinfo=UTC).timestamp() for day in range(1, 32)}
    assert [day for day, time_s in march.items() if schedule.at(time_s).start_s == time_s] == days


FIELD = st.one_of(st.just("*"), st.sampled_from("1234567"), st.text("0123*/,-#LW", min_size=1, max_size=4))


@settings(max_examples=150)
@given(st.one_of(st.text("1* @\n\0\u0663"), st.lists(FIELD, min_size=5, max_size=6).map(" ".join)))
def test_any_text_is_a_schedule_or_is_refused(text):
    try:
        schedule = to_schedule(None, text, "Europe/Berlin")
    except BadRequest:
        return
    assert schedule.at(1.8e9).start_s <= 1.8e9 < schedule.at(1.8e9).end_s


@given(st.binary(max_size=30), st.integers(0, 110), st.integers(0, 9))
def test_a_damaged_record_of_a_run_is_a_run_or_none(damage, at, cut):
    record = b'{"started_s":1e9,"duration_s":2,"host":"h","pid":7,"error":"","schedule":"60.0","due_s":999999960}'
    assert parse_run(record).pid == 7
    run = parse_run(record[:at] + damage + record[at + cut :])
    assert run is None or datetime.fromtimestamp(run.started_s, UTC)


@pytest.mark.parametrize(
    ("cron", "first", "second"),
    [
        (" @Daily ", "2027-06-16", "2027-06-17"),
        ("@midnight", "2027-06-16", "2027-06-17"),
        ("@weekly", "2027-06-13", "2027-06-20"),
        ("@monthly", "2027-06-01", "2027-07-01"),
        ("@yearly", "2027-01-01", "2028-01-01"),
        ("@annually", "2027-01-01", "2028-01-01"),
    ],
)
def test_a_nickname_stands_for_its_times_in_utc(cron, first, second):
    schedule = to_schedule(None, cron, None)
    period = schedule.at(midnight_s("2027-06-16"))
    assert period == (midnight_s(first), midnight_s(first), midnight_s(second))
    assert (schedule.at(period.start_s - 1).end_s, schedule.at(period.end_s).start_s) == period[1:]


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        ((60, None, None), "60.0"),
        ((86400, None, "UTC"), "86400.0 UTC"),
        ((86400, None, SimpleNamespace(zone="Asia/Tokyo")), "86400.0 Asia/Tokyo"),
        ((None, "0  3 * * *\n", UTC), "0 3 * * * UTC"),
        ((None, "@hourly", "Asia/Tokyo"), "0 * * * * Asia/Tokyo"),
    ],
)
def test_all_spellings_of_a_schedule_have_one_name_in_the_store(arguments, name):
    assert to_schedule(*arguments).name == name


def test_a_length_that_is_rounded_skips_and_repeats_no_period():
    schedule = to_schedule(0.1, None, None)
    assert [schedule.after(schedule.numbered(number)).number for number in range(99)] == list(range(1, 100))


def test_several_days_are_counted_from_1970_and_begin_at_the_midnight_of_their_zone():
    period = to_schedule(7 * 86400, None, "Asia/Tokyo").at(midnight_s("1970-01-20"))
    assert period == (2, midnight_s("1970-01-15") - 9 * 3600, midnight_s("1970-01-22") - 9 * 3600)


def test_a_clock_that_is_set_back_over_midnight_does_not_return_to_the_day_before():
    """At 00:01 on that day, it was 23:01 again."""
    period = to_schedule(86400, None, "America/St_Johns").at(time_s := midnight_s("2006-10-29") + 3 * 3600)
    assert period.start_s <= time_s < period.end_s


def test_the_refusal_of_a_skipped_hour_does_not_try_each_of_its_seconds(monkeypatch):
    readings, times_of = [], schedules._times_of
    monkeypatch.setattr(schedules, "_times_of", lambda *given: readings.append(given) or times_of(*given))
    with pytest.raises(BadRequest, match="skips all times"):
        to_schedule(None, "* * 2 * 3 0L", "Europe/Berlin")
    assert len(readings) < 2 * 3600, "it has tried more than two of a hundred years second by second"


def test_the_times_beside_a_skipped_hour_are_neighbours():
    schedule = to_schedule(None, "* * * * * *", "Europe/Berlin")
    change_s = datetime(2027, 3, 28, 1, tzinfo=UTC).timestamp()
    assert schedule.at(change_s - 0.5)[1:] == (change_s - 1, change_s)
    assert to_schedule(None, "59 * * * * *", "Europe/Berlin").at(change_s)[1:] == (change_s - 1, change_s + 59)


@pytest.mark.parametrize("name", ["Asia/Calcutta", "Europe/Kiev", "America/Buenos_Aires"])
def test_the_zones_that_browsers_report_need_no_files_of_the_system(name):
    reset_tzpath([])
    ZoneInfo.clear_cache(only_keys=[name])
    try:
        assert str(to_schedule(None, "@daily", name).zone) == name
    finally:
        reset_tzpath()
