//! `backup env`: the variables with which plain restic opens a repository.

use std::path::PathBuf;

use backup::{Location, recovery_file};
use clap::Args;
use protocol::{
    backups::repository_name,
    swarm::{BackupKeys, backup_set::Kind},
};
use swarm_client::Error;

use super::calls;
use crate::{
    connection::Connection,
    stack::ProjectFiles,
    text::{self, Page},
};

/// `backup env`.
#[derive(Args)]
#[command(
    after_help = "Example:\n  (eval \"$(swarmctl backup env project-shop)\" && restic snapshots)\n\n\
    For SFTP, restic uses your own login. Only read with it: the cluster keeps a record of its snapshots."
)]
pub(crate) struct PrintVariables {
    /// Folder at the destination: project-NAME, service-NAME, volume-NAME or cluster [default: that of the project]
    repository: Option<String>,
    /// Read this recovery file, and ask no cluster
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
}

pub(super) async fn run(
    flags: PrintVariables,
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut repository = match flags.repository {
        Some(repository) => repository,
        None => match files.selected_name()? {
            Some(project) => repository_name(Kind::Project, &project),
            None => return Err(Error::usage("name a repository, such as project-shop or cluster")),
        },
    };

    let keys = if let Some(path) = &flags.recovery_file {
        recovery_file::read(path).map_err(|error| Error::Failed(error.to_string()))?
    } else {
        let mut client = connection.open().await?;
        let keys = calls::keys(&mut client).await?.ok_or_else(calls::no_destination)?;

        repository =
            calls::find_set(&calls::list(&mut client, None).await?, &repository)?.repository();
        keys
    };
    text::print(&script(&keys, &repository)?)
}

fn script(keys: &BackupKeys, repository: &str) -> Result<Page, Error> {
    let destination = keys.destination.parse::<Location>();
    let location = destination.map_err(|error| Error::Failed(error.to_string()))?.join(repository);

    let mut variables = vec![
        ("RESTIC_REPOSITORY", location.to_string()),
        ("RESTIC_PASSWORD", keys.password_of(repository)),
    ];
    // A shell runs the result, so no name comes from the file.
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION"] {
        variables.extend(keys.variables.get(name).map(|value| (name, value.clone())));
    }

    let mut page = Page::default();
    for (name, value) in variables {
        let quoted = shlex::try_quote(&value)
            .map_err(|_| Error::Failed(format!("{name} contains a null character")))?;
        page.line(format!("export {name}={quoted}"));
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text_for_a_shell() {
        let variables = [("AWS_SECRET_ACCESS_KEY", "a $(b)"), ("c;d", "e")];
        let keys = BackupKeys {
            destination: "/srv/a b".into(),
            passphrase: "secret".into(),
            variables: variables
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            ..Default::default()
        };

        assert_eq!(
            script(&keys, "project-shop").unwrap(),
            "export RESTIC_REPOSITORY='/srv/a b/project-shop'\n\
             export RESTIC_PASSWORD=298b9fb69a5913894724abd697379e61cee66ca709402c938678b6fb08af2f09\n\
             export AWS_SECRET_ACCESS_KEY='a $(b)'\n"
        );
    }
}
