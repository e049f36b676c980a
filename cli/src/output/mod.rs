//! The output formats and filters that lists and pages share.

mod filter;
pub(crate) mod json;
#[cfg(test)]
mod tests;

use clap::{Args, ValueEnum};

pub(crate) use self::filter::{
    CommonFilters, EventFilters, Filter, ServiceFilters, common, events, nodes, resources,
    services, tasks,
};

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    #[default]
    Table,
    /// For programs: the messages of the protocol.
    Json,
}

/// The flags of a list.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Listing {
    /// Only display IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// The flags of lists and pages.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Output {
    /// One of table, json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Show only what fits (key=value); below a page, of its tasks
    #[arg(short, long, allow_hyphen_values = true)]
    pub(crate) filter: Vec<Filter>,
}
