//! Reads compose files into one tree: interpolated, in long form, merged, and with the active profiles.

mod activation;
mod discovery;
mod dotenv;
mod environment;
mod files;
mod long_form;
mod merge;
mod short_syntax;
mod unread_settings;
pub(crate) mod variables;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

pub use self::discovery::is_no_file_error;
use self::{files::FileScope, variables::Variables};
use crate::{
    context::{Context, FileReader, absolute},
    diagnostic::{Diagnostic, Place},
    tree::{Mapping, Node},
    yaml,
};

/// What to read, and the surroundings of the caller.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The compose files, of which a later one overrides an earlier one. `-` is standard input.
    pub files: Vec<PathBuf>,
    /// The files with variables to use instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The active profiles. Without any, the variable `COMPOSE_PROFILES` names them.
    pub profiles: Vec<String>,
    /// The environment of the caller.
    pub environment: BTreeMap<String, String>,
    /// The working directory, an absolute path.
    pub folder: PathBuf,
    /// The folder to which the paths of a Compose project are relative, if it is not that of its first file.
    pub project_folder: Option<PathBuf>,
    /// The keys of the services that a command names. Their profiles are active.
    pub named_services: Vec<String>,
    /// Whether all services but the named ones and their dependencies are inactive, so that their mistakes do not count.
    pub has_only_named: bool,
    /// Whether variables stay as they are written. Such a project can only be printed.
    pub keeps_variables: bool,
    /// Whether the key `env_file` of services is left out.
    pub skips_env_files: bool,
}

/// The merged content of compose files.
pub struct Project<'r> {
    pub(crate) root: Node,
    pub(crate) context: Context<'r>,
    /// The services that the profiles or the command leave out. They are not in `root`.
    pub(crate) inactive: Mapping,
    keys_of_other_profiles: BTreeSet<String>,
    /// The folder of the first file.
    pub(crate) folder: PathBuf,
    /// The profiles that any service has.
    pub(crate) profiles: BTreeSet<String>,
    /// The variables of the caller and of the env files.
    pub(crate) variables: BTreeMap<String, String>,
}

impl Project<'_> {
    /// The value of the top-level key `name`.
    pub fn name(&self) -> Option<&str> {
        self.root.get("name").and_then(Node::as_text)
    }

    /// Returns the keys of all services, including those of inactive profiles.
    pub fn service_keys(&self) -> impl Iterator<Item = &String> {
        let active = self.root.get("services").and_then(Node::as_map);
        active.into_iter().chain([&self.inactive]).flat_map(Mapping::keys)
    }

    /// Returns the keys of the services that no active profile selects.
    pub fn keys_of_other_profiles(&self) -> &BTreeSet<String> {
        &self.keys_of_other_profiles
    }

    /// Returns one compose file with the same meaning.
    pub fn to_yaml(&self) -> String {
        let text = yaml::print(&self.root);
        if self.context.keeps_variables { text.replace("$$", "$") } else { text }
    }
}

/// Reads and merges compose files. Their paths are relative to the folder of the first one.
pub fn load<'r>(options: &Options, reader: FileReader<'r>) -> Result<Project<'r>, Diagnostic> {
    read(options, None, Context::new(reader, options.folder.clone()))
}

/// Reads and merges files as Docker Compose does. If the options name no files, it looks for them. The
/// project always gets a name: `name`, or the one that Compose would give it.
pub fn load_as_compose<'r>(
    options: &Options,
    name: Option<&str>,
    reader: FileReader<'r>,
) -> Result<Project<'r>, Diagnostic> {
    let mut context = Context::new(reader, options.folder.clone());
    context.is_compose = true;
    context.keeps_variables = options.keeps_variables;

    let options = discovery::with_files(options, &mut context)?;
    read(&options, name, context)
}

/// Reads the files of `options` into one tree, without the services of inactive profiles. Only a Compose
/// project uses `name`.
fn read<'r>(
    options: &Options,
    name: Option<&str>,
    mut context: Context<'r>,
) -> Result<Project<'r>, Diagnostic> {
    let is_input = |path: &Path| path == Path::new("-");
    let named = |path: &PathBuf| {
        let path = if is_input(path) { path.clone() } else { absolute(&options.folder, path) };
        let place = context.place_of(&path);
        (path, place)
    };
    let files: Vec<_> = options.files.iter().map(named).collect();
    let env_files: Vec<_> = options.env_files.iter().map(named).collect();
    let first = files.first().filter(|(path, _)| !is_input(path));
    let folder = match &options.project_folder {
        Some(given) => absolute(&options.folder, given),
        None => first.map_or(options.folder.clone(), |(path, _)| absolute(path, "..")),
    };

    let variables = Variables { caller: Rc::new(options.environment.clone()), files: Vec::new() };
    let mut scope = FileScope::new(folder.clone(), variables, &env_files, &mut context)?;
    let name = if context.is_compose {
        Some(discovery::name(name, &files, &folder, &mut scope.variables, &mut context)?)
    } else {
        None
    };

    let root = scope.read_all(&files, &mut context)?;
    let mut root = root.ok_or_else(|| Place::file("--compose-file").diagnostic("name a file"))?;
    merge::remove_reset(&mut root);
    unread_settings::check_extended_files(&root, &mut context);
    if let Some(name) = name {
        root.insert("name", root.with_text(name));
    }

    let profiles = activation::profiles_of(&root, |_| true);
    let inactive = activation::remove_inactive(&mut root, options, &scope.variables, &mut context)?;

    for (_, service) in root.get_mut("services").and_then(Node::as_map_mut).into_iter().flatten() {
        if options.skips_env_files {
            service.remove("env_file");
        }
        if !options.keeps_variables {
            environment::inline_files(service)?;
        }
    }

    Ok(Project {
        root,
        context,
        inactive: inactive.services,
        keys_of_other_profiles: inactive.keys_of_other_profiles,
        folder,
        profiles,
        variables: scope.variables.all(),
    })
}
