//! What several commands read from the objects of the API: names, states and modes.

mod instance;
pub mod mode;
pub mod node;
pub mod service;
pub mod task;

/// The maximum number of names in a message.
const LISTED_MAX: usize = 10;

/// Returns names for a message: the first ones, and the number of the others.
pub fn listed(mut names: Vec<&str>) -> String {
    match names.split_off(names.len().min(LISTED_MAX)).len() {
        0 => names.join(", "),
        others => format!("{} and {others} more", names.join(", ")),
    }
}
