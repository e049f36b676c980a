//! `cluster operator`.

use std::{fs, net::SocketAddr, path::PathBuf};

use clap::{Args, Subcommand};
use protocol::{
    address::Address,
    error_code::ErrorCode,
    operator::{KIND, Operator, OperatorRole},
    swarm::OperatorGrants,
    wire::{
        Annotations, CreateExtensionRequest, CreateResourceRequest, ListNodesRequest,
        ListResourcesRequest, NodeRole, RemoveResourceRequest, Resource, UpdateResourceRequest,
        list_nodes_request, list_resources_request,
    },
};
use serde_json::json;
use swarm_client::convergence::unreachable;
use swarm_client::{
    Client, Error, context::OperatorContext, error::reason, object::node::hostname,
    retry::retry_on_conflict,
};
use tonic::Code;

use super::{
    join_token::rotated,
    operator_grants::{GrantEdits, GrantFlags},
};
use crate::{
    annotations,
    connection::Connection,
    output::{Format, json},
    several,
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// The length limit of a common name in a certificate.
const NAME_BYTES_MAX: usize = 64;

/// The operator commands.
#[derive(Subcommand)]
pub(crate) enum OperatorCommand {
    /// Create an operator and write its credential file, for --context
    Create(CreateOperator),
    /// List operators
    #[command(visible_alias = "list")]
    Ls {
        /// Print only names
        #[arg(short, long)]
        quiet: bool,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Remove operators; their credential files stop working at once
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// Names of operators
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Change the projects, hosts and ports of an operator; its credential file stays valid
    Update(UpdateOperator),
}

/// `cluster operator update`.
#[derive(Args)]
#[command(after_help = "--project, --host and --port replace their whole list.")]
pub(crate) struct UpdateOperator {
    /// Name of the operator
    name: String,
    #[command(flatten)]
    edits: GrantEdits,
}

/// `cluster operator create`.
#[derive(Args)]
pub(crate) struct CreateOperator {
    /// Name of the person or program
    #[arg(value_parser = name)]
    name: String,
    /// Role: admin, deployer (may deploy services that have no access to their nodes) or viewer
    #[arg(long, value_parser = role)]
    role: OperatorRole,
    #[command(flatten)]
    grants: GrantFlags,
    /// File to create [default: NAME.json]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Address at which the operator reaches a manager; can be repeated [default: the managers' advertised addresses]
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    manager: Vec<String>,
}

fn name(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_.-@".contains(it))
        && text.len() <= NAME_BYTES_MAX;
    let rule = format!(
        "a name has up to {NAME_BYTES_MAX} letters, digits and _.-@, and begins with a letter or digit"
    );
    is_valid.then(|| text.to_owned()).ok_or(rule)
}

fn role(text: &str) -> Result<OperatorRole, &'static str> {
    OperatorRole::named(text).ok_or("must be one of admin, deployer, viewer")
}

fn address(text: &str) -> Result<String, &'static str> {
    text.parse::<Address>().map(|_| text.to_owned()).map_err(|_| "expected HOST:PORT")
}

pub(super) async fn run(command: OperatorCommand, connection: &Connection) -> Result<(), Error> {
    let client = &mut connection.open().await?;
    match command {
        OperatorCommand::Create(flags) => create(client, flags).await,
        OperatorCommand::Ls { quiet, format } => print(&list(client).await?, quiet, format),
        OperatorCommand::Update(flags) => {
            retry_on_conflict(async || update(client, &flags).await).await?;
            text::print_line(flags.name)
        }
        OperatorCommand::Remove { names } => {
            let all = list(client).await?;
            several::for_each(names, async |name| {
                let (_, resource) = find(&all, &name)?;
                client
                    .control
                    .remove_resource(RemoveResourceRequest { resource_id: resource.id.clone() })
                    .await?;
                text::print_line(name)
            })
            .await
        }
    }
}

fn find<'a>(
    all: &'a [(Operator, Resource)],
    name: &str,
) -> Result<&'a (Operator, Resource), Error> {
    let found = all.iter().find(|(operator, _)| operator.name.eq_ignore_ascii_case(name));

    found.ok_or_else(|| Error::usage(format!("operator {name} not found")))
}

async fn update(client: &mut Client, flags: &UpdateOperator) -> Result<(), Error> {
    let all = list(client).await?;
    let (present, resource) = find(&all, &flags.name)?;
    let grants = flags.edits.apply(present.role, present.grants.clone())?;

    let request = UpdateResourceRequest {
        resource_id: resource.id.clone(),
        resource_version: resource.meta.and_then(|meta| meta.version),
        annotations: None,
        payload: Operator { grants, ..present.clone() }.to_resource().payload,
    };
    client.control.update_resource(request).await?;
    Ok(())
}

async fn list(client: &mut Client) -> Result<Vec<(Operator, Resource)>, Error> {
    let filters =
        Some(list_resources_request::Filters { kind: KIND.to_owned(), ..Default::default() });
    let found = client
        .control
        .list_resources(ListResourcesRequest { filters })
        .await?
        .into_inner()
        .resources;
    let mut all = Vec::from_iter(found.into_iter().filter_map(|it| Some((Operator::of(&it)?, it))));
    all.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    Ok(all)
}

fn print(all: &[(Operator, Resource)], quiet: bool, format: Format) -> Result<(), Error> {
    if quiet {
        return text::print(&Page::of_lines(all.iter().map(|(operator, _)| &operator.name)));
    }
    if format == Format::Json {
        let shown = all.iter().map(|(Operator { name, role, grants, .. }, resource)| {
            let created = resource.meta.and_then(|meta| meta.created_at).map(|at| at.to_string());
            let OperatorGrants { projects, hosts, ports } = grants.clone().unwrap_or_default();
            json!({
                "id": resource.id,
                "name": name,
                "role": role.name(),
                "created_at": created,
                "all_projects": grants.is_none(),
                "projects": projects,
                "hosts": hosts,
                "ports": ports,
            })
        });
        return json::print(&Vec::from_iter(shown));
    }
    let mut table = Table::new(&["Name", "Role", "Created", "Projects", "Hosts", "Ports"]);
    for (operator, resource) in all {
        let [projects, hosts, ports] = match &operator.grants {
            Some(grants) => {
                [&grants.projects, &grants.hosts, &grants.ports].map(|list| list.join(","))
            }
            None => ["(all)"; 3].map(str::to_owned),
        };
        table.row(&[
            &operator.name,
            operator.role.name(),
            &annotations::age(resource.meta.as_ref()),
            &projects,
            &hosts,
            &ports,
        ]);
    }
    text::print(&table.align(Layout::LIST))
}

/// Returns the advertised addresses. A manager that listens on all of its own is named by its hostname.
async fn managers(client: &mut Client) -> Result<Vec<String>, Error> {
    let filters = Some(list_nodes_request::Filters {
        roles: vec![NodeRole::Manager.into()],
        ..Default::default()
    });
    let nodes = client.control.list_nodes(ListNodesRequest { filters }).await?.into_inner().nodes;
    let address = |node: &protocol::wire::Node| {
        let advertised = &node.manager_status.as_ref()?.addr;
        Some(match advertised.parse::<SocketAddr>() {
            Ok(any) if any.ip().is_unspecified() => format!("{}:{}", hostname(node), any.port()),
            Ok(_) | Err(_) => advertised.clone(),
        })
    };
    Ok(nodes.iter().filter_map(address).collect())
}

/// The file comes first: an operator without its key would be of no use.
async fn create(client: &mut Client, flags: CreateOperator) -> Result<(), Error> {
    let CreateOperator { name, role, grants, output, manager } = flags;
    let grants = grants.of_new_operator(role)?;
    let path = output.unwrap_or_else(|| format!("{name}.json").into());
    let managers = if manager.is_empty() { managers(client).await? } else { manager };
    let root = rotated(client, None).await?.root_ca.unwrap_or_default().ca_cert;
    let (context, operator) = OperatorContext::generate(
        &name,
        role,
        managers,
        String::from_utf8_lossy(&root).into_owned(),
    )?;
    context.create(&path).map_err(|error| {
        Error::Failed(format!(
            "cannot create {}: {}; name another file with --output",
            path.display(),
            reason(&error)
        ))
    })?;
    match store(client, &Operator { grants, ..operator }).await.map_err(uncertain) {
        Ok(()) => {}
        Err(Ok(why)) => {
            return Err(Error::Failed(format!(
                "{why}: keep {} if `swarmctl cluster operator ls` shows {name}, otherwise remove it and try again",
                path.display()
            )));
        }
        Err(Err(refusal)) => {
            fs::remove_file(&path).ok();
            return Err(refusal);
        }
    }
    text::report_line(format!(
        "Operator {name} reaches {}. The file has its private key: move it to the operator's machine, for `swarmctl --context`.",
        context.managers.join(", ")
    ));
    text::print_line(path.display())
}

/// Returns the reason if a write may have succeeded despite its error.
fn uncertain(error: Error) -> Result<String, Error> {
    if matches!(&error, Error::Status(status) if ErrorCode::of(status) == Some(ErrorCode::OutcomeUnknown))
    {
        return Ok(error.to_string());
    }
    unreachable(error).map(|it| it.why)
}

async fn store(client: &mut Client, operator: &Operator) -> Result<(), Error> {
    let annotations = Some(Annotations { name: KIND.to_owned(), ..Default::default() });
    let description = "The operators of `swarmctl cluster operator`".to_owned();
    let registered =
        client.control.create_extension(CreateExtensionRequest { annotations, description }).await;
    if let Some(status) = registered.err().filter(|status| status.code() != Code::AlreadyExists) {
        return Err(status.into());
    }
    let Resource { annotations, kind, payload, .. } = operator.to_resource();
    match client.control.create_resource(CreateResourceRequest { annotations, kind, payload }).await
    {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::AlreadyExists => Err(Error::Failed(format!(
            "operator {} already exists: remove it first to replace its key or role",
            operator.name
        ))),
        Err(status) => Err(status.into()),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn key_is_kept_if_the_operator_may_exist() {
        assert!(
            uncertain(ErrorCode::OutcomeUnknown.add_to(Status::unknown("lost")).into()).is_ok()
        );
        assert!(uncertain(Status::already_exists("taken").into()).is_err());
    }
}
