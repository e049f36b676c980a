//! `swarmctl config` without a subcommand: checks the compose files, and prints them or a list of their parts.

use std::{collections::BTreeSet, fs, path::PathBuf};

use clap::{Args, ValueEnum};
use compose::{Options, Project, Stack};
use protocol::finding::FindingCode;
use ring::digest::{SHA256, digest};
use rollout::compare::named_image;
use serde_json::{Value, json};
use swarm_client::Error;

use super::ServiceKeys;
use crate::{
    stack::files::{ProjectFiles, checked_stack, file_findings},
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

#[derive(Args)]
pub(crate) struct ShowConfig {
    #[command(flatten)]
    selected: ServiceKeys,
    #[command(flatten)]
    part: ConfigPart,
    /// Output format [default: yaml]
    #[arg(long, value_enum)]
    format: Option<ConfigFormat>,
    /// Do not check whether the project could be deployed
    #[arg(long)]
    no_consistency: bool,
    /// Leave out the variables from the key `env_file`
    #[arg(long)]
    no_env_resolution: bool,
    /// Leave variables as they are written; implies --no-consistency
    #[arg(long)]
    no_interpolate: bool,
    /// Do not add the default network, and the names of networks and volumes
    #[arg(long)]
    no_normalize: bool,
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Only check the files
    #[arg(short, long)]
    quiet: bool,
}

/// What to print instead of the files.
#[derive(Args)]
#[group(multiple = false)]
struct ConfigPart {
    /// List the variables that the files can use, with their values
    #[arg(long)]
    environment: bool,
    /// Print a checksum of the keys of these services, separated by commas, or of all with *
    #[arg(long, value_name = "SERVICES", value_delimiter = ',')]
    hash: Vec<String>,
    /// List the images
    #[arg(long)]
    images: bool,
    /// List the models, which a cluster does not run
    #[arg(long)]
    models: bool,
    /// List the networks
    #[arg(long)]
    networks: bool,
    /// List the profiles
    #[arg(long)]
    profiles: bool,
    /// List the services
    #[arg(long)]
    services: bool,
    /// List the variables that the files use, with their defaults
    #[arg(long)]
    variables: bool,
    /// List the volumes
    #[arg(long)]
    volumes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ConfigFormat {
    Yaml,
    Json,
}

impl ShowConfig {
    /// Loads the compose files, checks that they could be deployed, and prints the project, or a list such as
    /// `--services`. `--output` writes to a file instead, and `--quiet` only checks.
    pub(crate) fn run(&self, files: &ProjectFiles) -> Result<(), Error> {
        let options = self.load_options(files)?;
        let mut project = self.load(files, &options)?;
        if !self.no_normalize {
            project.normalize();
        }
        if !self.part.hash.is_empty() {
            let message = "no container has these checksums as a label";
            let remedy = "`swarmctl up --dry-run` shows which services have changed";
            text::findings::print(&[FindingCode::IneffectiveFlag
                .general(message)
                .with_remedy(remedy)]);
        }
        let mut page = self.page(&project);

        // A value that still contains a variable, such as `${PORT}`, cannot be checked.
        let needs_check = !self.no_consistency && !options.keeps_variables;
        // The names of the images come from the stack that the check produces, so `--images` always checks.
        if needs_check || self.part.images {
            let name = project.name().expect("a project has a name").to_owned();
            let stack = checked_stack(project, &name)?;
            text::findings::print_all(&file_findings(&stack));
            if self.part.images {
                page = images(&stack);
            }
        }

        if self.quiet {
            return Ok(());
        }
        match &self.output {
            Some(path) => fs::write(path, page.as_bytes()).map_err(|error| {
                Error::Failed(format!("cannot write {}: {error}", path.display()))
            }),
            None => text::print(&page),
        }
    }

    /// Returns how the flags want the compose files to be read: which services, and which values stay unresolved.
    fn load_options(&self, files: &ProjectFiles) -> Result<Options, Error> {
        // `--hash` selects services too, and its value `*` means all of them.
        let hashed = self.part.hash.iter().filter(|key| *key != "*");
        let keys = Vec::from_iter(self.selected.keys.iter().chain(hashed).cloned());
        Ok(Options {
            has_only_named: !keys.is_empty(),
            named_services: keys,
            keeps_variables: self.no_interpolate || self.part.variables,
            skips_env_files: self.no_env_resolution,
            ..files.options()?
        })
    }

    /// Reads the files. The name of a service may be a mistyped subcommand, so an error also points to those.
    fn load(&self, files: &ProjectFiles, options: &Options) -> Result<Project<'static>, Error> {
        let loaded = files.load_with(options).and_then(|project| {
            project.check_services(options.named_services.iter().map(String::as_str))?;
            Ok(project)
        });

        match loaded {
            Err(error) if !self.selected.keys.is_empty() => Err(Error::Failed(format!(
                "{error}; for the configs of the cluster, see `swarmctl config --help`"
            ))),
            loaded => loaded,
        }
    }

    fn page(&self, project: &Project<'_>) -> Page {
        match &self.part {
            ConfigPart { environment: true, .. } => Page::of_lines(
                project.variables().iter().map(|(name, value)| format!("{name}={value}")),
            ),
            ConfigPart { hash, .. } if !hash.is_empty() => checksums(project, hash),
            ConfigPart { models: true, .. } => Page::of_lines(models(project)),
            ConfigPart { networks: true, .. } => Page::of_lines(project.network_keys()),
            ConfigPart { profiles: true, .. } => Page::of_lines(project.profiles()),
            ConfigPart { services: true, .. } => Page::of_lines(project.keys("services")),
            ConfigPart { variables: true, .. } => variables(project, self.format),
            ConfigPart { volumes: true, .. } => Page::of_lines(project.keys("volumes")),
            _ if self.format == Some(ConfigFormat::Json) => {
                Page::of_document(format!("{:#}\n", project.to_json()))
            }
            _ => Page::of_document(project.to_yaml()),
        }
    }
}

fn images(stack: &Stack) -> Page {
    Page::of_lines(BTreeSet::from_iter(
        stack.services.iter().filter_map(|service| named_image(&service.spec)),
    ))
}

fn models(project: &Project<'_>) -> Vec<String> {
    let all = &project.to_json()["models"];
    project
        .keys("models")
        .iter()
        .filter_map(|key| all[key]["model"].as_str())
        .map(str::to_owned)
        .collect()
}

fn checksums(project: &Project<'_>, wanted: &[String]) -> Page {
    let mut keys = project.keys("services");
    keys.retain(|key| wanted.iter().any(|wanted| wanted == key || wanted == "*"));

    Page::of_lines(keys.iter().map(|key| {
        let checksum = digest(&SHA256, project.service_yaml(key).unwrap_or_default().as_bytes());
        format!("{key} {}", hex::encode(checksum))
    }))
}

/// Returns a table, unless a format is asked for.
fn variables(project: &Project<'_>, format: Option<ConfigFormat>) -> Page {
    let uses = project.variable_uses();
    if format.is_none() {
        let mut table = Table::new(&["Name", "Required", "Default", "Alternative"]);
        for (name, used) in &uses {
            table.row(&[name, &used.is_required.to_string(), &used.default, &used.alternative]);
        }
        return table.align(Layout::LIST);
    }

    if format == Some(ConfigFormat::Yaml) {
        // A string of JSON is one of YAML too.
        let entries = uses.iter().map(|(name, used)| {
            format!(
                "{name}:\n  name: {name}\n  defaultvalue: {}\n  presencevalue: {}\n  required: {}\n",
                json!(used.default),
                json!(used.alternative),
                used.is_required
            )
        });
        return Page::of_document(String::from_iter(entries));
    }

    let entries = uses.iter().map(|(name, used)| {
        let fields = json!({
            "Name": name,
            "Required": used.is_required,
            "DefaultValue": used.default,
            "PresenceValue": used.alternative,
        });
        (name, fields)
    });
    Page::of_document(format!("{:#}\n", Value::from_iter(entries)))
}
