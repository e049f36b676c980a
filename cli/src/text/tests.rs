//! Tests of the text output.

use proptest::prelude::*;
use prost_types::{Duration, Timestamp};

use super::{
    Page, escaped, human,
    table::{Layout, Table},
};

#[test]
fn listings_keep_two_blanks_between_columns() {
    let mut table = Table::new(&["ID", "Name"]);
    table.row(&["q6euh1", "node-1"]);
    table.row(&["wcz2m5", ""]);
    let lines = ["ID      Name", "--      ----", "q6euh1  node-1", "wcz2m5  "];
    assert_eq!(table.align(Layout::LIST), lines.join("\n") + "\n");
}

#[test]
fn line_without_columns_ends_all_columns() {
    let page =
        Layout::PAGE.align(&Page::of_document("ID\t: x\nName\t: default\nSettings:\n  Log\t: y\n"));
    assert_eq!(page, "ID          : x\nName        : default\nSettings:\n  Log        : y\n");
}

#[test]
fn columns_are_as_wide_as_their_widest_cell() {
    assert_eq!(
        Layout::LIST.align(&Page::of_document("a\tb\tc\nlonger\td\n")),
        "a       b  c\nlonger  d\n"
    );
}

#[test]
fn a_column_ends_where_a_line_lacks_it() {
    let aligned =
        Layout::LIST.align(&Page::of_document("a\tb\tc\nd\te\nlong\tlonger\tf\n\ng\th\n"));
    assert_eq!(aligned, "a     b  c\nd     e\nlong  longer  f\n\ng  h\n");
}

/// An algorithm with quadratic time would take minutes.
#[test]
fn large_tables_are_aligned_in_one_pass() {
    let mut table = Table::new(&["ID", "Name"]);
    (0..200_000).for_each(|row| table.row(&[&row.to_string(), "x"]));
    let aligned = table.align(Layout::LIST);
    assert_eq!(aligned.lines().count(), 200_002);
    assert_eq!(aligned.lines().nth(2), Some("0       x"));
}

#[test]
fn cells_stay_on_their_line() {
    let mut table = Table::new(&["A", "B"]);
    table.row(&["x\ty", "1\n2"]);
    assert_eq!(table.align(Layout::LIST).lines().nth(2), Some(r"x\ty  1\n2"));
    assert_eq!(human::shortened("éabc", 3), "éab...");
    assert_eq!(human::shortened("éab", 3), "éab");
}

#[test]
fn cells_of_any_width_are_aligned() {
    let mut table = Table::plain(&["A", "B"]);
    table.row(&[&"x".repeat(70_000), "y"]);
    assert_eq!(table.align(Layout::LIST).find('B'), Some(70_002));
}

#[test]
fn control_characters_are_escaped_as_in_a_literal() {
    let text = "é\u{1b}[2J\r\n\u{7f}\u{9b}\u{2028}\u{202e} \\";
    assert_eq!(escaped(text), r"é\x1b[2J\r\n\x7f\u009b\u2028\u202e \");
    assert_eq!(Page::of_document(b"a\tb\n\n\x1b\xff"), "a\tb\n\n\\x1b\\xff");
}

proptest! {
    #[test]
    fn no_text_adds_a_control_character_to_a_page(text in "[\\x00-\\xa0]*") {
        let mut page = Page::of_lines([&text]);
        page.field(&text, &text);
        page.heading(&text);
        let controls: String = page.chars().filter(|one| one.is_control()).collect();
        prop_assert_eq!(controls, "\n\t\n\t\n");
    }
}

#[test]
fn times_are_shown_in_their_largest_unit() {
    let now = Timestamp { seconds: 1_000_000_000, nanos: 0 };
    let check = |before: i64, text| {
        let time = Timestamp { seconds: now.seconds - before, nanos: 0 };
        assert_eq!(human::relative(&time, &now), text);
    };
    check(0, "now");
    check(1, "1 second ago");
    check(59, "59 seconds ago");
    check(60, "1 minute ago");
    check(120, "2 minutes ago");
    check(3600, "1 hour ago");
    check(7200, "2 hours ago");
    check(86_400, "1 day ago");
    check(8 * 86_400, "1 week ago");
    check(20 * 86_400, "2 weeks ago");
    check(40 * 86_400, "1 month ago");
    check(100 * 86_400, "3 months ago");
    check(400 * 86_400, "1 year ago");
    check(600 * 86_400, "2 years ago");
    check(-5, "5 seconds from now");
}

#[test]
fn points_in_time_drop_trailing_zeros() {
    let check = |seconds, nanos, text| {
        assert_eq!(human::absolute(&Timestamp { seconds, nanos }), text);
    };
    check(1_795_000_000, 827_295_388, "2026-11-18T11:06:40.827295388Z");
    check(1_795_000_000, 500_000_000, "2026-11-18T11:06:40.5Z");
    check(1_795_000_000, 0, "2026-11-18T11:06:40Z");
}

#[test]
fn durations_name_hours_minutes_and_seconds() {
    let check = |seconds, nanos, text| {
        assert_eq!(human::duration(&Duration { seconds, nanos }), text);
    };
    check(7_776_000, 0, "2160h0m0s");
    check(5, 0, "5s");
    check(0, 0, "0s");
    check(90, 0, "1m30s");
    check(1, 500_000_000, "1.5s");
    check(0, 300_000_000, "300ms");
    check(0, 1_500, "1.5µs");
    check(-2, 0, "-2s");
}

#[test]
fn sizes_have_one_decimal_below_ten() {
    let check = |bytes, text| assert_eq!(human::bytes(bytes), text);
    check(5, "5 B");
    check(4096, "4.0 KiB");
    check(64 << 20, "64 MiB");
    check(24 << 30, "24 GiB");
}

#[test]
fn text_is_quoted_as_in_a_program() {
    assert_eq!(human::quoted("/bin/sh -c"), "\"/bin/sh -c\"");
    assert_eq!(human::quoted("a\"\n\u{1}"), "\"a\\\"\\n\\x01\"");
}
