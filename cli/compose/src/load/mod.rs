//! Reads compose files into one tree: interpolated, in long form, merged, and with the active profiles.

mod discovery;
mod dotenv;
mod environment;
mod files;
mod long_form;
mod merge;
mod short_syntax;
mod variables;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

pub use self::discovery::is_no_file_error;
use self::{files::FileScope, variables::Variables};
use crate::{
    context::{Context, FileReader, absolute},
    diagnostic::{Diagnostic, Place, suggestion},
    tree::{Field, Mapping, Node},
    yaml,
};

/// The maximum number of unknown profiles that warnings name.
const NAMED_MAX: usize = 10;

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
}

/// The merged content of compose files.
pub struct Project<'r> {
    pub(crate) root: Node,
    pub(crate) context: Context<'r>,
    /// The services that no active profile selects. They are not in `root`.
    pub(crate) inactive: Mapping,
    /// The folder of the first file.
    pub(crate) folder: PathBuf,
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

    /// Returns one compose file with the same meaning.
    pub fn to_yaml(&self) -> String {
        yaml::print(&self.root)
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
    let folder = first.map_or(options.folder.clone(), |(path, _)| absolute(path, ".."));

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
    if let Some(name) = name {
        root.insert("name", root.with_text(name));
    }

    let profiles = match &options.profiles[..] {
        [] => scope.variables.get("COMPOSE_PROFILES").unwrap_or_default().to_owned(),
        given => given.join(","),
    };
    let inactive = select_profiles(&mut root, &profiles, &mut context)?;
    remove_inactive_payloads(&mut root, &inactive);

    let services = root.get_mut("services").and_then(Node::as_map_mut).into_iter().flatten();
    services.map(|(_, service)| service).try_for_each(environment::inline_files)?;
    Ok(Project { root, context, inactive, folder })
}

/// Removes and returns the services that have profiles, of which none is among the comma-separated
/// active ones.
fn select_profiles(
    root: &mut Node,
    active: &str,
    context: &mut Context<'_>,
) -> Result<Mapping, Diagnostic> {
    let mut inactive = Mapping::new();
    let file = Place::file(&root.place.file);
    let Some(services) = root.get_mut("services").and_then(Node::as_map_mut) else {
        return Ok(inactive);
    };
    let active: BTreeSet<_> =
        active.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
    let mut known = BTreeSet::from(["*".to_owned()]);
    for (name, mut service) in std::mem::take(services) {
        let profiles = Field(service.remove("profiles").as_ref()).texts()?;
        let is_active = |profile: &String| active.contains(&**profile) || active.contains("*");
        match profiles.first().filter(|_| !profiles.iter().any(is_active)) {
            Some(first) => {
                if !context.is_compose {
                    context.warn(&service.place, format!("left out without --profile {first}"));
                }
                inactive.insert(name, service);
            }
            None => drop(services.insert(name, service)),
        }
        known.extend(profiles);
    }
    for unknown in active.into_iter().filter(|profile| !known.contains(*profile)).take(NAMED_MAX) {
        let advice = suggestion(unknown, known.iter().map(String::as_str), "it has no effect");
        context.warn(&file, format!("no service has the profile {unknown}: {advice}"));
    }
    Ok(inactive)
}

/// Removes the secrets and configs that only inactive services use.
fn remove_inactive_payloads(root: &mut Node, inactive: &Mapping) {
    for section in ["secrets", "configs"] {
        let active = root.get("services").and_then(Node::as_map);
        let used = active.map(|active| payload_keys(active, section)).unwrap_or_default();
        let Some(objects) = root.get_mut(section) else { continue };
        for key in payload_keys(inactive, section).difference(&used) {
            objects.remove(key);
        }
    }
}

/// Returns the keys of the secrets or the configs that services refer to.
fn payload_keys(services: &Mapping, section: &str) -> BTreeSet<String> {
    let listed = services.values().filter_map(|one| one.get(section)).flat_map(Node::one_or_more);
    let accounts = services.values().filter_map(|one| one.get("credential_spec")?.get("config"));
    let keys = listed.filter_map(|item| item.get("source"));
    let keys = keys.chain(accounts.filter(|_| section == "configs"));
    keys.filter_map(Node::as_text).map(str::to_owned).collect()
}
