//! The output formats and filters that lists and pages share.

pub(crate) mod docker;
mod filter;
pub(crate) mod json;
mod template;
#[cfg(test)]
mod tests;
pub(crate) mod workload;

use clap::{Args, ValueEnum};
use prost::Message;
use protocol::finding::FindingCode;
use swarm_client::Error;

pub(crate) use self::{
    filter::{
        CommonFilters, EventFilters, Filter, ServiceFilters, common, events, nodes, resources,
        services, tasks,
    },
    template::Template,
};
use crate::{
    text::{self, Page},
    value::Invalid,
};

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    #[default]
    Table,
    /// The API's messages as JSON
    Json,
    /// A template for each object. Only lists, `inspect` and `events` accept one.
    #[value(skip)]
    Template(Template),
}

/// The help of `--format` where it accepts a template.
pub(crate) const FORMAT_HELP: &str =
    "Output format: table, json, or a template such as '{{.Name}}'";

impl Format {
    /// Parses the name of a format, or a template.
    pub(crate) fn parse(text: &str) -> Result<Self, Invalid> {
        if text.contains("{{") {
            return Template::parse(text).map(Self::Template);
        }
        Self::from_str(text, false).map_err(|_| Invalid::new("must be one of table, json"))
    }

    /// Prints one object of a kind, such as `Secret`. `page` is its form for people.
    pub(crate) fn print_object(
        self,
        kind: &str,
        object: &impl Message,
        page: &Page,
    ) -> Result<(), Error> {
        match self {
            Self::Table => text::print(page),
            Self::Json => {
                json::print(&serde_json::json!({ (kind.to_lowercase()): json::of(kind, object) }))
            }
            Self::Template(template) => template.print([docker::object(kind, object)]),
        }
    }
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

impl Listing {
    /// Returns the template of the list. As in Docker, `--quiet` overrides it with a warning.
    pub(crate) fn template(&self) -> Option<Template> {
        let Format::Template(template) = self.output.format else { return None };
        if self.quiet {
            let message = "--format has no effect together with --quiet";
            text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
        }
        (!self.quiet).then_some(template)
    }
}

/// The flags of lists and pages.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Output {
    #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
    pub(crate) format: Format,
    /// Filter the list, or the tasks that `inspect` shows, by key=value (for example name=web)
    #[arg(short, long, allow_hyphen_values = true)]
    pub(crate) filter: Vec<Filter>,
}
