//! `swarmctl backup`: the backups that the cluster makes by itself.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use protocol::swarm::{BackupList, BackupStanding, TakeOverBackupsRequest};
use swarm_client::{Client, Error};

use super::{
    calls, environment, fetch, import, init, listing, policy::PolicyFlags, recovery_files, runs,
};
use crate::{connection::Connection, question::Question, stack::ProjectFiles, text};

/// The backup commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Give the cluster a destination for its backups, write the recovery file, and make the first backup
    Init(init::InitBackups),
    /// List all data with the age of its last backup, or in the folder of a project its snapshots
    Ls {
        #[command(flatten)]
        flags: listing::ListBackups,
        #[command(flatten)]
        project: ProjectFlag,
    },
    /// Back up all data now, or with -p that of one project; as at night, this runs dumps and may stop tasks
    Run(ProjectFlag),
    /// Download a dump, or one file of a volume or folder
    Fetch {
        #[command(flatten)]
        flags: fetch::FetchFile,
        #[command(flatten)]
        project: ProjectFlag,
    },
    /// Change when backups are made, and how many are kept
    #[command(arg_required_else_help = true)]
    Update(PolicyFlags),
    /// Let this restored cluster write to the destination, in place of the earlier cluster
    TakeOver {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// Write the recovery file again
    RecoveryFile {
        /// File to create
        file: PathBuf,
    },
    /// Print the variables, with the password, that open a repository with plain restic
    Env(environment::PrintVariables),
}

/// `-p` behind the command.
#[derive(Args)]
pub(crate) struct ProjectFlag {
    /// Name of a project
    #[arg(short, long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    project_name: Option<String>,
}

impl Command {
    /// Whether the flags that select a project may precede it.
    pub(crate) fn takes_project(&self) -> bool {
        matches!(self, Self::Ls { .. } | Self::Run(_) | Self::Fetch { .. } | Self::Env(_))
    }
}

/// Runs a backup command. `files` holds the flags before the command that select a project.
pub(crate) async fn run(
    command: Command,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    match command {
        Command::Init(flags) => Box::pin(init::run(flags, connection)).await,
        Command::Ls { flags, project } => {
            Box::pin(listing::run(flags, &files.with_name(project.project_name), connection)).await
        }
        Command::Run(project) => {
            // The folder alone selects nothing, so that a backup before risky work covers all data.
            let files = files.with_name(project.project_name);
            let project =
                (files != ProjectFiles::default()).then(|| files.project_name()).transpose()?;
            runs::run(&mut connection.open().await?, project).await
        }
        Command::Fetch { flags, project } => {
            let project = files.with_name(project.project_name).selected_name()?;
            Box::pin(fetch::run(flags, project, connection)).await
        }
        Command::Update(flags) => update(&flags, &mut connection.open().await?).await,
        Command::TakeOver { yes } => take_over(yes, &mut connection.open().await?).await,
        Command::RecoveryFile { file } => write_recovery_file(&file, connection).await,
        Command::Env(flags) => Box::pin(environment::run(flags, &files, connection)).await,
    }
}

/// Returns the list of a cluster that has a destination.
async fn settings(client: &mut Client) -> Result<BackupList, Error> {
    let list = calls::list(client, None).await?;

    if list.destination.is_empty() { Err(calls::no_destination()) } else { Ok(list) }
}

async fn update(flags: &PolicyFlags, client: &mut Client) -> Result<(), Error> {
    let mut list = settings(client).await?;
    let policy = flags.applied_to(list.policy.unwrap_or_default())?;

    calls::answer(calls::backups(client).set_backup_policy(policy.clone()).await)?;
    list.policy = Some(policy);
    text::print(&listing::settings_page(&list))
}

async fn take_over(has_agreed: bool, client: &mut Client) -> Result<(), Error> {
    let list = settings(client).await?;

    // The leader refuses a rehearsal, so no question is needed.
    if !has_agreed && list.standing() != BackupStanding::Rehearsal {
        let text = format!(
            "Any other cluster that writes to {} then makes no more backups. Take it over?",
            list.destination
        );
        let remedy = "add --yes, after which any other cluster makes no more backups there";
        Question { text: &text, refusal: "nothing was changed", remedy }.ask().await?;
    }

    calls::answer(calls::backups(client).take_over_backups(TakeOverBackupsRequest {}).await)?;
    text::print_line(format!("this cluster now writes its backups to {}", list.destination))
}

async fn write_recovery_file(path: &Path, connection: &Connection) -> Result<(), Error> {
    if path == Path::new("-") {
        return Err(Error::usage("name a file, which only you will be able to read"));
    }
    let keys = Box::pin(import::await_keys(&mut connection.open().await?)).await?;

    recovery_files::create(path, &keys)?;
    text::print_line(recovery_files::advice(path))
}
