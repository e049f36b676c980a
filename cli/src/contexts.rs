//! `swarmctl context`, and the contexts in the user's configuration.
//!
//! A *context* is a file that says how to reach a cluster: with the key of an operator, or over SSH.

use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Subcommand;
use protocol::text_file;
use serde_json::json;
use swarm_client::{
    Error,
    context::{OperatorContext, file_beside},
    error::reason,
    ssh::SshContext,
};

use crate::{
    output::{Format, json},
    text::{
        self,
        table::{Layout, Table},
    },
};

/// The file with the name of the default context.
const DEFAULT_FILE: &str = "default-context";

/// The context commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the saved contexts
    Ls {
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Delete a saved context; the cluster is not changed
    Rm {
        /// Name of a saved context
        #[arg(value_parser = parse_name)]
        name: String,
        /// Delete the context even if it has the key of an operator, which cannot be shown again
        #[arg(short, long)]
        force: bool,
    },
    /// Choose the context for commands that name neither a context nor a socket
    Use {
        /// Name of a saved context
        #[arg(required_unless_present = "local", value_parser = parse_name)]
        name: Option<String>,
        /// Use the control socket of this machine again
        #[arg(long, conflicts_with = "name")]
        local: bool,
    },
}

/// Returns `None` for any other kind of file. A pipe is left unread, because it can only have the key of an operator.
pub(crate) fn read_ssh(path: &Path) -> Option<SshContext> {
    if !path.is_file() {
        return None;
    }

    let text = text_file::decode(&fs::read(path).ok()?).ok()?;
    serde_json::from_str(&text).ok()
}

pub(crate) fn save_ssh(name: &str, context: &SshContext) -> Result<(), Error> {
    let text = serde_json::to_string_pretty(context).expect("it has only texts");

    write(&file_of(name)?, &text)
}

pub(crate) fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(char::is_alphanumeric)
        && text.chars().all(|letter| letter.is_alphanumeric() || "_.-@".contains(letter));

    is_valid.then(|| text.to_owned()).ok_or("use letters, digits and _.-@")
}

fn folder() -> Result<PathBuf, Error> {
    let variable = |name| env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));

    base.map(|base| base.join("swarmctl")).ok_or_else(|| Error::usage("set HOME to save contexts"))
}

pub(crate) fn file_of(name: impl AsRef<Path>) -> Result<PathBuf, Error> {
    Ok(folder()?.join(name).with_added_extension("json"))
}

/// Returns the names of all saved contexts, sorted.
pub(crate) fn saved_names() -> Vec<String> {
    let Ok(entries) = folder().and_then(|folder| Ok(fs::read_dir(folder)?)) else {
        return Vec::new();
    };

    let mut names = Vec::new();
    for entry in entries.flatten() {
        let file_name = entry.file_name().to_string_lossy().into_owned();
        names.extend(file_name.strip_suffix(".json").map(str::to_owned));
    }
    names.sort();
    names
}

/// Returns the name of the default context. An unreadable choice is an error, because the local socket may be another cluster.
pub(crate) fn default_name() -> Result<Option<String>, Error> {
    let Ok(folder) = folder() else { return Ok(None) };
    let path = folder.join(DEFAULT_FILE);
    if !path.exists() {
        return Ok(None);
    }

    match fs::read_to_string(&path) {
        Ok(name) => Ok(Some(name.trim().to_owned()).filter(|name| !name.is_empty())),
        Err(error) => {
            Err(Error::Failed(format!("cannot read {}: {}", path.display(), reason(&error))))
        }
    }
}

/// Chooses the default context; the local socket for `None`.
pub(crate) fn set_default(name: Option<&str>) -> Result<(), Error> {
    write(&folder()?.join(DEFAULT_FILE), name.unwrap_or_default())
}

/// Replaces a file as a whole.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    let attempt = || -> io::Result<()> {
        fs::create_dir_all(path.parent().expect("it is in the folder"))?;

        let mut file = file_beside(path)?;
        writeln!(file, "{text}")?;
        Ok(file.persist(path).map(drop)?)
    };

    attempt().map_err(|error| {
        Error::Failed(format!("cannot write {}: {}", path.display(), reason(&error)))
    })
}

pub(crate) fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Ls { format } => list(format),
        Command::Rm { name, force } => remove(&name, force),
        Command::Use { name: None, .. } => use_local_socket(),
        Command::Use { name: Some(name), .. } => {
            existing_file_of(&name)?;

            set_default(Some(&name))?;
            text::print_line(format!("Commands now use the context {name}."))
        }
    }
}

fn existing_file_of(name: &str) -> Result<PathBuf, Error> {
    let path = file_of(name)?;
    if !path.exists() {
        let text = format!("there is no context {name}: `swarmctl context ls` lists them");
        return Err(Error::Failed(text));
    }
    Ok(path)
}

fn remove(name: &str, force: bool) -> Result<(), Error> {
    let path = existing_file_of(name)?;
    if read_ssh(&path).is_none() && !force {
        return Err(Error::Failed(format!(
            "the context {name} may have the only copy of an operator's key: add --force to delete it"
        )));
    }

    fs::remove_file(&path).map_err(|error| {
        Error::Failed(format!("cannot delete {}: {}", path.display(), reason(&error)))
    })?;
    text::print_line(format!("Deleted the context {name}."))?;

    if default_name()?.as_deref() == Some(name) {
        use_local_socket()?;
    }
    Ok(())
}

fn use_local_socket() -> Result<(), Error> {
    set_default(None)?;
    text::print_line("Commands now use the control socket of this machine.")
}

fn list(format: Format) -> Result<(), Error> {
    let default = default_name()?;
    let mut table = Table::new(&["Name", "Default", "Access", "Servers"]);
    let mut objects = Vec::new();

    for name in saved_names() {
        let is_default = default.as_ref() == Some(&name);
        let (access, servers) = describe(&file_of(&name)?);

        table.row(&[&name, if is_default { "*" } else { "" }, &access, &servers.join(", ")]);
        objects.push(
            json!({ "name": name, "is_default": is_default, "access": access, "servers": servers }),
        );
    }

    if format == Format::Json {
        return json::print(&objects);
    }
    text::print(&table.align(Layout::LIST))
}

/// Returns how a context logs in, and where.
fn describe(path: &Path) -> (String, Vec<String>) {
    if let Some(context) = read_ssh(path) {
        return ("ssh".to_owned(), context.servers.iter().map(ToString::to_string).collect());
    }

    match OperatorContext::read(path) {
        Ok(context) => (format!("operator {}", context.operator), context.managers),
        Err(_) => ("unreadable".to_owned(), Vec::new()),
    }
}
