//! Prints the rows of the table in Markdown. Every figure is the median of its rounds.

/// How often the two sides of a comparison take turns.
pub(crate) const ROUNDS: usize = 5;

#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
}

impl Target {
    fn verdict(self, figure: f64) -> String {
        let (bound, target, is_met) = match self {
            Self::AtLeast(target) => ("at least", target, figure >= target),
            Self::AtMost(target) => ("at most", target, figure <= target),
        };
        format!("{bound} {target}{}", if is_met { "" } else { ": **missed**" })
    }
}

pub(crate) fn print_header() {
    println!(
        "| figure | measured | other side | ratio (range) | target |\n| --- | --- | --- | --- | --- |"
    );
}

/// Prints a figure whose target is absolute.
pub(crate) fn print_value(what: &str, rounds: impl IntoIterator<Item = f64>, target: Target) {
    let [_, value, _] = spread(rounds);
    println!("| {what} | {} | | | {} |", rounded(value), target.verdict(value));
}

/// Prints a comparison. Each round has our figure, and that of the side named `other`.
pub(crate) fn print_ratio(what: &str, other: &str, rounds: &[[f64; 2]], target: Target) {
    let [ours, theirs] = [0, 1].map(|side| rounded(spread(rounds.iter().map(|it| it[side]))[1]));
    let [low, ratio, high] = spread(rounds.iter().map(|[ours, theirs]| ours / theirs));
    let range = if low < high { format!(" ({low:.2} to {high:.2})") } else { String::new() };
    println!(
        "| {what} | {ours} | {other}: {theirs} | {ratio:.2}{range} | {} |",
        target.verdict(ratio)
    );
}

/// The minimum, the median and the maximum.
fn spread(values: impl IntoIterator<Item = f64>) -> [f64; 3] {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|at| values[at])
}

fn rounded(value: f64) -> f64 {
    let scale = if value < 10.0 {
        100.0
    } else if value < 100.0 {
        10.0
    } else {
        1.0
    };
    (value * scale).round() / scale
}

/// The first number in the output of a program after all of these texts, which follow each other.
pub(crate) fn number_after(output: &str, texts: &[&str]) -> f64 {
    let rest = texts.iter().try_fold(output, |rest, text| Some(rest.split_once(text)?.1));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.unwrap_or_else(|| panic!("no number after {texts:?} in:\n{output}"))
}
