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
    /// Tables and pages
    #[default]
    Table,
    /// The messages of the protocol
    Json,
}

/// The flags of a list.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Listing {
    /// Print only IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// The flags of lists and pages.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Output {
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Filter the list, or the tasks of a page, by key=value (for example name=web)
    #[arg(short, long, allow_hyphen_values = true)]
    pub(crate) filter: Vec<Filter>,
}
