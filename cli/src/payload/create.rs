//! `secret create` and `config create`.

use std::path::PathBuf;

use clap::Args;
use prost::bytes::Bytes;
use protocol::{
    owning_project::OWNER_LABEL,
    wire::{Annotations, Driver, Secret, SecretSpec},
};
use swarm_client::Error;

use super::{PayloadKind, versions};
use crate::{annotations::NewLabels, connection::Connection, input, routes, text};

/// The flags of a new secret or config.
#[derive(Args)]
pub(crate) struct CreatePayload {
    /// Name, up to 64 characters
    name: String,
    /// File with the data, or - for standard input [default: -]
    #[arg(value_name = "FILE")]
    path: Option<PathBuf>,
    /// File with the data, instead of the argument
    #[arg(short, long, conflicts_with = "path")]
    file: Option<PathBuf>,
    #[command(flatten)]
    labels: NewLabels,
    /// Create a new version if the name exists. New services get it at once, others when they are
    /// updated with --refresh-secrets or --refresh-configs
    #[arg(long)]
    replace: bool,
    /// Template language in which the data is expanded for each task (golang)
    #[arg(long)]
    template_driver: Option<String>,
}

/// Creates a secret or config and prints its ID.
pub(super) async fn create(
    kind: PayloadKind,
    flags: CreatePayload,
    driver: Option<String>,
    connection: &Connection,
) -> Result<(), Error> {
    let mut annotations = flags.labels.named(flags.name)?;
    let data = match (flags.file.or(flags.path), &driver) {
        (None, Some(_)) => Vec::new(),
        // Managers accept less than is read, so they refuse an input that was cut.
        (file, _) => input::read(file.as_deref())?,
    };
    let data = Bytes::from(data);
    let shared_name = annotations.name.clone();

    let mut client = connection.open().await?;
    let found = client.payloads(kind, versions::filters(&annotations.name)).await?;
    if flags.replace {
        inherit_owner(&mut annotations, &found);
        versions::name_next(&mut annotations, &found);
    } else {
        versions::check_first(kind, &annotations.name, &found)?;
    }
    let named = |name| Driver { name, ..Driver::default() };
    let spec = SecretSpec {
        annotations: Some(annotations),
        data: data.clone(),
        templating: flags.template_driver.map(named),
        driver: driver.map(named),
    };
    let id = client.create_payload(kind, spec).await?;

    if flags.replace && matches!(kind, PayloadKind::Secret) {
        text::findings::print(&routes::renewal_findings(&client, &shared_name, &data).await);
    }
    text::print_line(id)
}

/// Keeps a new version in the project of the newest one, unless it names a project itself.
fn inherit_owner(new: &mut Annotations, found: &[Secret]) {
    let newest = versions::newest(&new.name, found)
        .and_then(|newest| newest.spec.as_ref()?.annotations.as_ref());

    if let Some(project) = newest.and_then(Annotations::owning_project)
        && new.owning_project().is_none()
    {
        new.labels.insert(OWNER_LABEL.to_owned(), project.to_owned());
    }
}
