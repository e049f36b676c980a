//! Lists the objects of a backup or of a state directory. It shows no field that could be secret.

use std::{
    fs::{self, File, TryLockError},
    io::{self, BufWriter, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use actors_state::{log::LogDamage, store::View};
use anyhow::{Context, Result, bail, ensure};
use backup::Contents;
use clap::{Args, ValueEnum};
use protocol::{objects::Object, swarm::VolumeCatalog};

use super::{
    input::BackupInput,
    newest_backup::NewestBackup,
    old_cluster::answering_managers,
    overview::BackupOverview,
    stopped_manager::{LoggedState, open_identity, read_state},
};
use crate::state_directory::{CERTIFICATES, LOCK, RAFT};

/// The flags of `swarmd inspect`.
#[derive(Clone, Debug, Args)]
pub struct InspectOptions {
    /// File with the passphrase of a backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: Option<PathBuf>,
    /// File with the unlock key of a locked manager
    #[arg(long, value_name = "PATH")]
    unlock_key_file: Option<PathBuf>,
    /// Inspect the newest backup at the destination in this file of `swarmctl backup init`; `-` for standard input
    #[arg(long, value_name = "PATH", conflicts_with_all = ["path", "passphrase_file", "unlock_key_file"])]
    recovery_file: Option<PathBuf>,
    /// With `json`, print the time, the nodes and the data of that backup, and which of its managers answer
    #[arg(long, value_enum, requires = "recovery_file", conflicts_with = "path")]
    format: Option<InspectFormat>,
    /// Do not try whether its managers answer
    #[arg(long, requires = "format", conflicts_with = "path")]
    rehearse: bool,
    /// A backup, or the state directory of a stopped manager
    #[arg(required_unless_present = "recovery_file")]
    path: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum InspectFormat {
    Json,
}

/// Prints one line for each object, or an overview for programs.
pub async fn inspect(options: InspectOptions) -> Result<()> {
    let Some(recovery_file) = &options.recovery_file else { return inspect_path(options) };

    let backup = Box::pin(NewestBackup::find(recovery_file)).await?;
    let (contents, view) = backup.input.read_view(|_| {}, |index| index)?;
    let Some(InspectFormat::Json) = options.format else {
        return check_printed(print(&view, Some(&contents)));
    };

    let answering = if options.rehearse {
        Vec::new()
    } else {
        answering_managers(&view, &backup.manager_addresses()).await?
    };
    let overview = BackupOverview::new(&backup, &contents.header, &view, answering)?;
    check_printed(writeln!(io::stdout(), "{}", serde_json::to_string(&overview)?))
}

fn inspect_path(options: InspectOptions) -> Result<()> {
    let InspectOptions { passphrase_file, unlock_key_file, path, .. } = options;
    let path = path.expect("the parser requires it without a recovery file");

    let (view, contents) = if path.is_dir() {
        let LoggedState { view, damage, .. } = read_directory(&path, unlock_key_file.as_deref())
            .with_context(|| format!("cannot inspect {}", path.display()))?;

        if let Some(LogDamage { error, .. }) = damage {
            let warning = "Warning: this is only the intact part of the log";
            writeln!(io::stderr(), "{warning}, because {error}").ok();
        }
        (view, None)
    } else {
        fs::metadata(&path).with_context(|| format!("cannot inspect {}", path.display()))?;
        let passphrase_file = passphrase_file.context("a backup needs --passphrase-file")?;
        let input = BackupInput::of_file(&path, &passphrase_file)?;
        let (contents, view) = input.read_view(|_| {}, |index| index)?;
        (view, Some(contents))
    };

    check_printed(print(&view, contents.as_ref()))
}

fn check_printed(printed: io::Result<()>) -> Result<()> {
    match printed {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed.context("cannot write to standard output"),
    }
}

/// Reads a copy, because opening an identity completes the writes that a crash has interrupted.
fn read_directory(path: &Path, unlock_key_file: Option<&Path>) -> Result<LoggedState> {
    ensure!(path.join(RAFT).is_dir(), "it is not the state directory of a manager");
    let lock = File::open(path.join(LOCK)).ok();
    if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
        bail!("its swarmd is running: stop it, or inspect a file of `swarmctl cluster backup`");
    }
    // The copy of the key is as private as the original.
    let copy = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir();
    let copy = copy.context("cannot create a temporary directory")?;
    let [certificates, raft] = [CERTIFICATES, RAFT].map(|name| copy.path().join(name));
    let copy_folder = |name: &str| {
        copy_files(&path.join(name), &copy.path().join(name)).with_context(|| {
            format!("cannot copy {name}/ to {}; TMPDIR selects the place", copy.path().display())
        })
    };
    copy_folder(CERTIFICATES)?;
    let identity = open_identity(&certificates, unlock_key_file)?;
    // The rest takes long, and Ctrl+C must not leave the key behind.
    fs::remove_dir_all(&certificates).context("cannot remove the copy of the key")?;
    copy_folder(RAFT)?;
    drop(lock);
    read_state(&raft, &identity)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let mut file = File::create(to.join(entry.file_name()))?;
        io::copy(&mut File::open(entry.path())?, &mut file)?;
    }
    Ok(())
}

/// Prints a heading and the objects of a view. `contents` is set if it is from a backup.
fn print(view: &View, contents: Option<&Contents>) -> io::Result<()> {
    let backup = contents.map(|contents| &contents.header);
    let mut out = BufWriter::new(io::stdout().lock());
    let cluster = view.default_cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    write!(out, "Cluster {} at index {}", cluster.escape_debug(), view.index())?;
    if let Some(time) = backup.and_then(|header| header.created_at) {
        write!(out, ", backed up at {}", prost_types::Timestamp { nanos: 0, ..time })?;
    }
    if backup.is_some_and(|header| header.may_be_behind) {
        write!(out, " without a leader, possibly behind")?;
    }

    writeln!(out, "\n\n{:9}  {:25}  NAME", "KIND", "ID")?;
    for object in view.objects() {
        let name = if let Object::Node(node) = &object {
            Some(node.hostname().into())
        } else {
            object.name()
        };
        let id = object.id().as_str().escape_debug().to_string();
        writeln!(
            out,
            "{:9}  {id:25}  {}",
            object.kind().name(),
            name.unwrap_or_default().escape_debug()
        )?;
    }

    if let Some(catalog) = contents.and_then(|contents| contents.catalog.as_ref()) {
        print_volumes(&mut out, catalog)?;
    }
    out.flush()
}

/// Prints which data of tasks a backup has, and which it lacks.
fn print_volumes(out: &mut impl Write, catalog: &VolumeCatalog) -> io::Result<()> {
    writeln!(out)?;
    for group in &catalog.groups {
        let node = group.node_name.escape_debug();
        for volume in &group.volumes {
            let name = volume.name.escape_debug();
            writeln!(out, "Has volume {name} of {node}: {} bytes", volume.archive_bytes)?;
        }
    }

    for omission in &catalog.omissions {
        writeln!(out, "Lacks {}", omission.message.escape_debug())?;
    }
    Ok(())
}
