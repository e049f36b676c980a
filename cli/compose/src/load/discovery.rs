//! Finds the files and the name of a project as Compose does.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
};

use super::{
    Options,
    files::{FileScope, NamedFile},
    variables::{Variables, interpolate},
};
use crate::{
    context::{Context, absolute},
    diagnostic::{Diagnostic, Place, Result},
    yaml,
};

/// The names of a project's main file. The first that exists is read.
const FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The names of the file that overrides the main file. The first that exists is read.
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// Returns the options with defaults for the files that the command line does not name. Env files come from
/// `COMPOSE_ENV_FILES`. Compose files come from `COMPOSE_FILE`, or else from the nearest folder that has any.
pub(super) fn with_files(options: &Options, context: &mut Context<'_>) -> Result<Options> {
    let mut options = options.clone();
    if options.env_files.is_empty()
        && let Some(list) = options.environment.get("COMPOSE_ENV_FILES")
    {
        options.env_files =
            list.split(',').filter(|path| !path.is_empty()).map(PathBuf::from).collect();
    }
    if !options.files.is_empty() {
        return Ok(options);
    }

    let variables = working_directory_variables(&options, context)?;
    options.files = match files_from_variables(&variables) {
        Some(files) => files,
        None => nearest_files(&start_folder(&options), context).ok_or_else(no_file_error)?,
    };

    // The variables of the env files just read must win over the `.env` beside the compose files, which is read
    // later. So they join the environment, which wins over every file.
    for (name, value) in variables.files.iter().flat_map(|file| file.iter()) {
        options.environment.entry(name.clone()).or_insert_with(|| value.clone());
    }
    Ok(options)
}

/// Returns the folder in which the search for the files begins.
fn start_folder(options: &Options) -> PathBuf {
    absolute(&options.folder, options.project_folder.clone().unwrap_or_default())
}

/// Returns the variables that are known before the project is found: the environment, and the named env
/// files or else the `.env` of the working directory.
fn working_directory_variables(options: &Options, context: &mut Context<'_>) -> Result<Variables> {
    let named = |path: &PathBuf| (absolute(&options.folder, path), context.place_of(path));
    let env_files: Vec<NamedFile> = options.env_files.iter().map(named).collect();

    let caller = Variables { caller: Rc::new(options.environment.clone()), files: Vec::new() };
    Ok(FileScope::new(start_folder(options), caller, &env_files, context)?.variables)
}

/// Returns the files that `COMPOSE_FILE` lists. An empty variable counts as unset.
fn files_from_variables(variables: &Variables) -> Option<Vec<PathBuf>> {
    let non_empty = |name| variables.get(name).filter(|value| !value.is_empty());

    let list = non_empty("COMPOSE_FILE")?;
    let separator = non_empty("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    Some(list.split(separator).map(PathBuf::from).collect())
}

/// Searches `start` and the folders above it for a main file. Returns it, with its override if it has one.
fn nearest_files(start: &Path, context: &Context<'_>) -> Option<Vec<PathBuf>> {
    for folder in start.ancestors() {
        let first_existing = |names: &[&str]| {
            names.iter().map(|name| folder.join(name)).find(|path| context.exists(path))
        };
        if let Some(main_file) = first_existing(&FILES) {
            let mut files = vec![main_file];
            files.extend(first_existing(&OVERRIDES));
            return Some(files);
        }
    }
    None
}

fn no_file_error() -> Diagnostic {
    Place::file(FILES[0]).diagnostic(
        "no such file in this folder or above it: change to the folder of a project, or name a \
         file with -f",
    )
}

/// Whether loading has failed because nothing names a compose file, and the search has found none.
pub fn is_no_file_error(error: &Diagnostic) -> bool {
    *error == no_file_error()
}

/// Returns the name of a project: from the command line, `COMPOSE_PROJECT_NAME`, the files or their folder,
/// in this order. It also sets that variable, so that the files can use the name.
pub(super) fn name(
    given: Option<&str>,
    files: &[NamedFile],
    folder: &Path,
    variables: &mut Variables,
    context: &mut Context<'_>,
) -> Result<String> {
    let name = match given.or(variables.get(NAME_VARIABLE)) {
        Some(name) if !name.is_empty() => name.to_owned(),
        Some(_) | None => {
            let in_files = name_in_files(files, variables, context)?;
            let of_folder = folder.file_name().unwrap_or_default().to_string_lossy();
            normalized_name(in_files.as_deref().unwrap_or(&of_folder))
        }
    };
    if name.is_empty() {
        let (first_file, _) = &files[0];
        let text = "cannot derive a project name from the folder: set a name with -p";
        return Err(context.place_of(first_file).diagnostic(text));
    }

    Rc::make_mut(&mut variables.caller).insert(NAME_VARIABLE.to_owned(), name.clone());
    Ok(name)
}

/// Returns the top-level `name` of the last file that has this key. The name is read in a pass of its own, because
/// other keys can use it as `$COMPOSE_PROJECT_NAME`.
fn name_in_files(
    files: &[NamedFile],
    variables: &Variables,
    context: &mut Context<'_>,
) -> Result<Option<String>> {
    let lookup = |variable: &str| variables.get(variable).map(str::to_owned);

    let mut last_name = None;
    for (path, asker) in files {
        let text = context.peek(path, asker)?;
        let root = yaml::parse(&text, &context.place_of(path), context)?;
        let name = interpolate(root.text_of("name"), &lookup, asker, context)?;
        if !name.is_empty() {
            last_name = Some(name);
        }
    }
    Ok(last_name)
}

/// Makes a project name of any text as Compose does: `_My.Shop` becomes `myshop`.
fn normalized_name(text: &str) -> String {
    let mut name = text.to_lowercase();
    name.retain(|character| character.is_ascii_alphanumeric() || matches!(character, '-' | '_'));
    name.trim_start_matches(['-', '_']).to_owned()
}
