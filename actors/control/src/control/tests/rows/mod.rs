//! The checks of the control API as tables. Each row breaks one part of a valid request
//! and has one expected error. If two parts are broken, the error is that of the earlier row.

mod cluster;
mod network;
mod node;
mod service;

use super::{NOW, View, named, refusal, spec, write};
use crate::control::Error;

/// One row: what it checks, the part of the request that it breaks, how it breaks it, and the expected error.
struct Row<R> {
    name: &'static str,
    part: &'static str,
    spoil: fn(&mut R),
    expected: &'static str,
}

const fn row<R>(
    name: &'static str,
    part: &'static str,
    spoil: fn(&mut R),
    expected: &'static str,
) -> Row<R> {
    Row { name, part, spoil, expected }
}

/// Checks each row alone, and each pair of rows that break separate parts.
#[track_caller]
fn check_rows<R>(right: impl Fn() -> R, rows: &[Row<R>], ask: impl Fn(R) -> Result<View, Error>) {
    let answer = |spoilt: &[&Row<R>]| {
        let mut request = right();
        spoilt.iter().for_each(|row| (row.spoil)(&mut request));
        ask(request).map_or_else(|error| refusal(&error), |_| "done".to_owned())
    };
    assert_eq!(answer(&[]), "done");
    for (place, first) in rows.iter().enumerate() {
        assert_eq!(answer(&[first]), first.expected, "row {}", first.name);
        for second in rows[place + 1..].iter().filter(|second| can_be_both(first, second)) {
            // The first row is applied last, because it may replace the part that the second row changes.
            let (first, both) = (first, [second, first]);
            assert_eq!(answer(&both), first.expected, "{} before {}", first.name, second.name);
        }
    }
}

fn can_be_both<R>(first: &Row<R>, second: &Row<R>) -> bool {
    let is_inside = |part: &str, whole: &str| part.starts_with(whole) && part != whole;
    first.part != second.part
        && !is_inside(first.part, second.part)
        && !is_inside(second.part, first.part)
}
