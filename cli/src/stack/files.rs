//! The flags that name compose files, the loading of those files, and `stack config`.

use std::{env, path::PathBuf};

use clap::{Args, builder::NonEmptyStringValueParser};
use compose::{Options, Project, Stack};
use swarm_client::{Error, error};

use crate::text;

/// The files of a stack.
#[derive(Args)]
pub(crate) struct ComposeFiles {
    /// Compose file, or - for standard input; a later one overrides an earlier one
    #[arg(short, long, required_unless_present = "compose", value_name = "FILE")]
    compose_file: Vec<PathBuf>,
    /// Find and read the files as Docker Compose does, like `swarmctl up`
    #[arg(long)]
    compose: bool,
    #[command(flatten)]
    selection: FileSelection,
}

/// The flags that select the variables and profiles of compose files.
#[derive(Args)]
struct FileSelection {
    /// File with variables to interpolate, instead of .env beside the first compose file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Include the services of a profile [default: $COMPOSE_PROFILES]
    #[arg(long)]
    profile: Vec<String>,
}

/// The files of a Compose project, under the flags that Compose has for them.
#[derive(Args)]
pub(crate) struct ProjectFiles {
    /// Compose file; a later one overrides an earlier one [default: compose.yaml and its override, here or above]
    #[arg(short, long)]
    file: Vec<PathBuf>,
    /// Name of the project and its stack [default: `name` in the files, else that of their folder]
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    project_name: Option<String>,
    #[command(flatten)]
    selection: FileSelection,
}

impl ProjectFiles {
    /// Converts the flags of `up` and `down` to those of `stack deploy --compose`, so that these commands share one
    /// loader. The second value is the project name, if a flag gives it.
    pub(super) fn split(self) -> (ComposeFiles, Option<String>) {
        let files =
            ComposeFiles { compose_file: self.file, compose: true, selection: self.selection };
        (files, self.project_name)
    }
}

impl ComposeFiles {
    /// Reads and merges the files, with the environment of this process. Only a Compose project uses `name`.
    pub(super) fn load(self, name: Option<&str>) -> Result<Project<'static>, Error> {
        let folder = env::current_dir().map_err(|error| {
            Error::Failed(format!("cannot read the working directory: {}", error::reason(&error)))
        })?;
        // A spec cannot have a variable that is not UTF-8, so it counts as unset.
        let environment = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();

        let Self { compose_file: files, compose: is_compose, selection } = self;
        let FileSelection { env_file: env_files, profile: profiles } = selection;
        let files = files.into_iter().flat_map(separated).collect();
        let options = Options { files, env_files, profiles, environment, folder };

        if is_compose {
            Ok(compose::load_as_compose(&options, name, &compose::read_file)?)
        } else {
            Ok(compose::load(&options, &compose::read_file)?)
        }
    }

    /// Returns the stack with a name, by default that in the files. Prints its warnings.
    pub(super) fn stack(self, name: Option<String>) -> Result<Stack, Error> {
        let project = self.load(name.as_deref())?;
        let name = name.or(project.name().map(str::to_owned));
        let name = name.ok_or_else(|| {
            Error::usage("name the stack, as an argument or with `name:` in the file")
        })?;
        convert_and_warn(project, &name)
    }

    /// Prints the files as one.
    pub(super) fn print(self) -> Result<(), Error> {
        let project = self.load(None)?;
        let (merged, name) = (project.to_yaml(), project.name().unwrap_or("stack").to_owned());
        convert_and_warn(project, &name)?;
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

fn convert_and_warn(project: Project<'_>, name: &str) -> Result<Stack, Error> {
    let stack = compose::convert(project, name)?;
    if let Some(refusal) = stack.refusals.first() {
        return Err(refusal.clone().into());
    }
    text::warn(&stack.warnings.iter().map(ToString::to_string).collect::<Vec<_>>());
    Ok(stack)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comma_separates_files_unless_it_is_part_of_a_name() {
        assert_eq!(separated("a.yml,b.yml".into()), ["a.yml", "b.yml"].map(PathBuf::from));
        let path = env::temp_dir().join(format!("swarmctl-{},a.yml", std::process::id()));
        std::fs::write(&path, "").unwrap();
        let files = separated(path.clone());
        std::fs::remove_file(&path).unwrap();
        assert_eq!(files, [path]);
    }
}
