//! `secret create` and `config create`.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use protocol::wire::{Annotations, CreateSecretRequest, CreateSecretResponse, Driver, SecretSpec};

use super::{PayloadKind, versions};
use crate::{
    connect::{Client, Connection},
    error::{self, Error},
    text,
    value::{self, List},
};

/// How much is read at most. Managers accept less, so they refuse a longer input.
const READ_BYTES_MAX: u64 = 1_024_000;

/// The flags of a new secret or config.
#[derive(Args)]
pub(crate) struct CreatePayload {
    /// Name, up to 64 characters
    name: String,
    /// File with the data, instead of standard input
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Labels (key=value)
    #[arg(short, long, allow_hyphen_values = true, value_parser = value::pairs)]
    label: Option<Vec<List>>,
    /// Create a new version if the name exists. New services get it at once, others when they are
    /// updated with --refresh-secrets or --refresh-configs
    #[arg(long)]
    replace: bool,
    /// Expand templates in the data for each task: golang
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
    let labels = value::labels(&List::join(flags.label.as_deref()).unwrap_or_default())?;
    let data = match (&flags.file, &driver) {
        (None, Some(_)) => Vec::new(),
        (file, _) => read(file.as_deref())?,
    };
    let mut client = Client::open(connection).await?;
    let mut annotations = Annotations { name: flags.name, labels, ..Annotations::default() };
    let found = client.payloads(kind, versions::filters(&annotations.name)).await?;
    if flags.replace {
        versions::name_next(&mut annotations, &found);
    } else {
        versions::check_first(kind, &annotations.name, &found)?;
    }
    let named = |name| Driver { name, ..Driver::default() };
    let spec = SecretSpec {
        annotations: Some(annotations),
        data: data.into(),
        templating: flags.template_driver.map(named),
        driver: driver.map(named),
    };
    let request = CreateSecretRequest { spec: Some(spec) };
    let answer: CreateSecretResponse = client.call(&kind.method("Create"), request).await?;
    text::print(&format!("{}\n", answer.secret.unwrap_or_default().id))
}

/// Reads a file, or standard input.
fn read(file: Option<&Path>) -> Result<Vec<u8>, Error> {
    let mut data = Vec::new();
    let (outcome, source) = match file {
        Some(path) => {
            let file = File::open(path);
            let outcome = file.and_then(|file| file.take(READ_BYTES_MAX).read_to_end(&mut data));
            let path = path.display();
            (outcome, format!("from file '{path}': open {path}"))
        }
        None => {
            let input = io::stdin().lock();
            (input.take(READ_BYTES_MAX).read_to_end(&mut data), "standard input".to_owned())
        }
    };
    match outcome {
        Ok(_) => Ok(data),
        Err(error) => {
            let reason = error::reason(&error);
            Err(Error::usage(format!("Error reading {source}: {reason}")))
        }
    }
}
