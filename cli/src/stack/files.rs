//! The flags that name compose files, the loading of those files, and `stack config`.

use std::{
    collections::BTreeSet,
    env,
    path::{self, PathBuf},
};

use clap::{Args, builder::NonEmptyStringValueParser};
use compose::{Diagnostic, Options, Project, Stack};
use protocol::finding::{Finding, FindingCode};
use swarm_client::{Error, error};

use super::command_line::shell_command;
use crate::{input::read_project_file, text};

/// The files of a stack.
#[derive(Args)]
pub(crate) struct ComposeFiles {
    /// Compose file, or - for standard input; can be repeated, and later files override earlier files
    #[arg(short, long, required_unless_present = "compose", value_name = "FILE")]
    compose_file: Vec<PathBuf>,
    /// Find and read the files as Docker Compose does, like `swarmctl up`
    #[arg(long)]
    compose: bool,
    #[command(flatten)]
    selection: FileSelection,
}

/// The flags that select the variables and profiles of compose files.
#[derive(Args, Clone, Default, PartialEq)]
struct FileSelection {
    /// File with variables to interpolate, instead of .env beside the first compose file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Include the services of a profile [default: $COMPOSE_PROFILES]
    #[arg(long)]
    profile: Vec<String>,
}

/// The files of a Compose project, under the flags that Compose has for them.
#[derive(Args, Clone, Default, PartialEq)]
pub(crate) struct ProjectFiles {
    /// Compose file; can be repeated, and later files override earlier files [default: compose.yaml and its override
    /// file, in this folder or a parent folder]
    #[arg(short, long)]
    file: Vec<PathBuf>,
    /// Name of the project and its stack [default: `name` in the compose files, or else the name of their folder]
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    project_name: Option<String>,
    /// Folder to which the paths in the compose files are relative [default: that of the first file]
    #[arg(long, value_name = "FOLDER")]
    project_directory: Option<PathBuf>,
    #[command(flatten)]
    selection: FileSelection,
}

impl ProjectFiles {
    /// Adds the flags that follow a command to those that precede it.
    pub(crate) fn followed_by(mut self, later: Self) -> Self {
        self.file.extend(later.file);
        self.project_name = later.project_name.or(self.project_name);
        self.project_directory = later.project_directory.or(self.project_directory);
        self.selection.env_file.extend(later.selection.env_file);
        self.selection.profile.extend(later.selection.profile);
        self
    }

    /// Adds the `-p` that follows a command.
    pub(crate) fn with_name(self, project_name: Option<String>) -> Self {
        self.followed_by(Self { project_name, ..Self::default() })
    }

    /// Returns `swarmctl up` with these flags, for a remedy. Its paths are absolute, so that it works in any folder.
    pub(super) fn up_command(&self) -> String {
        let absolute = |given: &PathBuf| match path::absolute(given) {
            Ok(absolute) if given.as_os_str() != "-" => absolute.display().to_string(),
            Ok(_) | Err(_) => given.display().to_string(),
        };

        let mut arguments = Vec::new();
        for (flag, values) in [
            ("-p", self.project_name.as_slice().to_vec()),
            ("-f", self.file.iter().map(absolute).collect()),
            ("--project-directory", self.project_directory.iter().map(absolute).collect()),
            ("--env-file", self.selection.env_file.iter().map(absolute).collect()),
            ("--profile", self.selection.profile.clone()),
        ] {
            for value in values {
                arguments.extend([flag.to_owned(), value]);
            }
        }

        arguments.push("up".to_owned());
        shell_command(arguments)
    }

    pub(super) fn options(&self) -> Result<Options, Error> {
        let project_folder = self.project_directory.clone();
        Ok(Options { project_folder, ..self.selection.options(&self.file)? })
    }

    /// Finds, reads and merges the files, as `stack deploy --compose` does.
    pub(super) fn load_with(&self, options: &Options) -> Result<Project<'static>, Error> {
        Ok(compose::load_as_compose(options, self.project_name.as_deref(), &read_project_file)?)
    }

    /// Returns the stack for a command that names some services, or none. `edit` can change the files first.
    ///
    /// The other services show which data is shared, so they are converted too, unless they have a mistake.
    pub(super) fn stack_for(
        &self,
        keys: &[String],
        edit: impl Fn(&mut Project<'_>) -> Result<(), Diagnostic>,
    ) -> Result<Stack, Error> {
        let read = |has_only_named| {
            let mut project = self.load_with(&Options {
                named_services: keys.to_vec(),
                has_only_named,
                ..self.options()?
            })?;
            project.check_services(keys.iter().map(String::as_str))?;
            edit(&mut project)?;

            let name = project.name().expect("a project has a name").to_owned();
            Ok(compose::convert(project, &name)?)
        };

        let whole: Result<Stack, Error> = read(false);
        let is_valid = whole.as_ref().is_ok_and(|stack| stack.refusals.is_empty());
        if is_valid || keys.is_empty() { whole } else { read(true) }
    }

    /// Gives the values of `--env` that are only names their values in the env files, and drops those that have none.
    pub(super) fn with_values(&self, variables: &[String]) -> Vec<String> {
        let complete = |variable: &String| {
            if variable.contains('=') {
                return Some(variable.clone());
            }
            let project = self.outline().ok()??;
            Some(format!("{variable}={}", project.variables().get(variable)?))
        };
        variables.iter().filter_map(complete).collect()
    }

    /// Whether a variable such as `COMPOSE_REMOVE_ORPHANS` is true, in the environment or in an env file.
    pub(super) fn has_switch(&self, variable: &str) -> bool {
        let Ok(Some(project)) = self.outline() else { return false };
        project
            .variables()
            .get(variable)
            .is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    }

    /// Returns the name of the project. The files are read only if no flag gives it.
    pub(crate) fn project_name(&self) -> Result<String, Error> {
        if let Some(name) = &self.project_name {
            return Ok(name.clone());
        }
        let Some(project) = self.outline()? else {
            if let Some(name) = name_in_environment() {
                return Ok(name);
            }

            let text = "no compose file in this folder or above it: change to the folder of the \
                        project, or name the project before the command, as in `swarmctl -p NAME ps`";
            return Err(Error::Failed(text.to_owned()));
        };

        Ok(project.name().expect("a project has a name").to_owned())
    }

    /// Returns the name of the project, for a command that also works outside of one.
    pub(crate) fn selected_name(&self) -> Result<Option<String>, Error> {
        let has_project = self.has_project_name()
            || name_in_environment().is_some()
            || !matches!(self.outline(), Ok(None));

        has_project.then(|| self.project_name()).transpose()
    }

    /// Reads the name of the project and the keys of its services, which are all inactive. `None` without a compose file.
    pub(super) fn outline(&self) -> Result<Option<Project<'static>>, Error> {
        let options = Options { has_only_named: true, ..self.options()? };

        match compose::load_as_compose(&options, self.project_name.as_deref(), &read_project_file) {
            Err(error) if compose::is_no_file_error(&error) => Ok(None),
            loaded => Ok(Some(loaded?)),
        }
    }

    pub(super) fn has_project_name(&self) -> bool {
        self.project_name.is_some()
    }

    /// Returns the files that `-f` names.
    pub(super) fn named_files(&self) -> Vec<PathBuf> {
        self.file.iter().cloned().flat_map(separated).collect()
    }

    pub(super) fn with_all_profiles(&self) -> Self {
        let mut files = self.clone();
        files.selection.profile = vec!["*".to_owned()];
        files
    }

    /// Returns the keys of the services whose profiles are not active.
    pub(super) fn keys_of_other_profiles(&self) -> Result<BTreeSet<String>, Error> {
        if self.has_profile_flag() {
            let outline = self.load_with(&Options { has_only_named: true, ..self.options()? })?;
            return Ok(outline.keys_of_other_profiles().clone());
        }

        // As under Compose, `-p` alone means the whole project, whatever files this folder has.
        if self.has_project_name() && self.file.is_empty() {
            return Ok(BTreeSet::new());
        }

        // A project that `-p` or a variable names can be stopped and removed without readable files.
        let Ok(Some(outline)) = self.outline() else { return Ok(BTreeSet::new()) };
        Ok(outline.keys_of_other_profiles().clone())
    }

    pub(super) fn has_profile_flag(&self) -> bool {
        !self.selection.profile.is_empty()
    }

    /// Returns the stack of the files for a command that deploys nothing.
    pub(super) fn stack_without_warnings(&self) -> Result<Stack, Error> {
        let project = self.load_with(&self.options()?)?;
        let name = project.name().expect("a project has a name").to_owned();
        Ok(compose::convert(project, &name)?)
    }
}

impl FileSelection {
    /// Returns what to read, with the working directory and the environment of this process.
    fn options(&self, files: &[PathBuf]) -> Result<Options, Error> {
        let folder = env::current_dir().map_err(|error| {
            Error::Failed(format!("cannot read the working directory: {}", error::reason(&error)))
        })?;
        // A spec cannot have a variable that is not UTF-8, so it counts as unset.
        let environment = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();

        let FileSelection { env_file: env_files, profile: profiles } = self.clone();
        let files = files.iter().cloned().flat_map(separated).collect();
        Ok(Options { files, env_files, profiles, environment, folder, ..Options::default() })
    }
}

impl ComposeFiles {
    /// Reads and merges the files. Only a Compose project uses `name`.
    pub(super) fn load(self, name: Option<&str>) -> Result<Project<'static>, Error> {
        let options = self.selection.options(&self.compose_file)?;

        if self.compose {
            Ok(compose::load_as_compose(&options, name, &read_project_file)?)
        } else {
            Ok(compose::load(&options, &read_project_file)?)
        }
    }

    /// Returns the stack with a name, by default that in the files.
    pub(super) fn stack(self, name: Option<String>) -> Result<Stack, Error> {
        let project = self.load(name.as_deref())?;
        let name = name.or(project.name().map(str::to_owned));
        let name = name.ok_or_else(|| {
            Error::usage("name the stack, as an argument or with `name:` in the file")
        })?;
        checked_stack(project, &name)
    }

    /// Prints the files as one.
    pub(super) fn print(self) -> Result<(), Error> {
        let project = self.load(None)?;
        let (merged, name) = (project.to_yaml(), project.name().unwrap_or("stack").to_owned());
        text::findings::print_all(&file_findings(&checked_stack(project, &name)?));
        text::print(&text::Page::of_document(merged))
    }
}

/// Docker takes several files with commas between them. The name of a file that exists stays whole.
fn separated(path: PathBuf) -> Vec<PathBuf> {
    match path.to_str().filter(|_| !path.exists()) {
        Some(list) => list.split(',').map(PathBuf::from).collect(),
        None => vec![path],
    }
}

/// Converts a project to the stack with a name. Fails if a cluster would refuse it.
pub(super) fn checked_stack(project: Project<'_>, name: &str) -> Result<Stack, Error> {
    without_refusals(compose::convert(project, name)?)
}

/// Fails if a cluster would refuse a stack.
pub(super) fn without_refusals(stack: Stack) -> Result<Stack, Error> {
    if let Some(refusal) = stack.refusals.first() {
        return Err(refusal.clone().into());
    }

    Ok(stack)
}

/// Returns the warnings about the files of a stack.
pub(super) fn file_findings(stack: &Stack) -> Vec<Finding> {
    let texts = match stack.project_folder {
        Some(_) => compose::folded(&stack.warnings),
        None => stack.warnings.iter().map(ToString::to_string).collect(),
    };

    texts.iter().map(|text| FindingCode::ComposeFile.general(text)).collect()
}

fn name_in_environment() -> Option<String> {
    env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        io::{self, Write},
        os::fd::AsRawFd,
        path::Path,
    };

    use super::*;

    #[test]
    fn advised_up_repeats_the_flags_of_the_project() {
        let files = ProjectFiles {
            file: vec!["/my shop/compose.yml".into()],
            project_name: Some("shop".into()),
            project_directory: None,
            selection: FileSelection { env_file: Vec::new(), profile: vec!["tools".into()] },
        };

        assert_eq!(ProjectFiles::default().up_command(), "swarmctl up");
        assert_eq!(
            files.up_command(),
            "swarmctl -p shop -f '/my shop/compose.yml' --profile tools up"
        );
    }

    /// As in `--env-file <(decrypt production.env)`, which can be read only once.
    #[test]
    fn env_file_in_a_pipe_names_the_project_in_every_load() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "services: {web: {image: nginx}}").unwrap();

        let (reader, mut writer) = io::pipe().unwrap();
        writeln!(writer, "COMPOSE_FILE={}", file.path().display()).unwrap();
        writeln!(writer, "COMPOSE_PROJECT_NAME=staging").unwrap();
        drop(writer);

        let mut files = ProjectFiles::default();
        files.selection.env_file.push(format!("/dev/fd/{}", reader.as_raw_fd()).into());

        assert_eq!(files.project_name().unwrap(), "staging");
        assert_eq!(files.stack_without_warnings().unwrap().name, "staging");
    }

    fn project_named_shop(folder: &Path) -> ProjectFiles {
        let file = folder.join("compose.yaml");
        fs::write(&file, "{name: shop, services: {web: {image: nginx}}}").unwrap();

        ProjectFiles { file: vec![file], ..Default::default() }
    }

    #[test]
    fn env_file_that_is_edited_during_a_command_does_not_change_the_project() {
        let folder = tempfile::tempdir().unwrap();
        let files = project_named_shop(folder.path());
        let env_file = folder.path().join(".env");
        fs::write(&env_file, "COMPOSE_PROJECT_NAME=staging").unwrap();
        assert_eq!(files.project_name().unwrap(), "staging");

        fs::write(&env_file, "COMPOSE_PROJECT_NAME=production").unwrap();

        assert_eq!(files.stack_without_warnings().unwrap().name, "staging");
    }

    #[test]
    fn env_file_that_is_created_during_a_command_does_not_change_the_project() {
        let folder = tempfile::tempdir().unwrap();
        let files = project_named_shop(folder.path());
        assert_eq!(files.project_name().unwrap(), "shop");

        fs::write(folder.path().join(".env"), "COMPOSE_PROJECT_NAME=production").unwrap();

        assert_eq!(files.stack_without_warnings().unwrap().name, "shop");
    }

    #[test]
    fn comma_separates_files_unless_it_is_part_of_a_name() {
        assert_eq!(separated("a.yml,b.yml".into()), ["a.yml", "b.yml"].map(PathBuf::from));
        let path = env::temp_dir().join(format!("swarmctl-{},a.yml", std::process::id()));
        fs::write(&path, "").unwrap();
        let files = separated(path.clone());
        fs::remove_file(&path).unwrap();
        assert_eq!(files, [path]);
    }
}
