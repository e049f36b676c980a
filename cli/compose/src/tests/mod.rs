//! Tests of the crate through its public functions, on files in memory.

mod backups;
mod bind_mounts;
mod errors;
mod files;
mod keys;
mod limits;
mod profiles;
mod projects;
mod random;
mod references;
mod selection;
mod unread_settings;
mod variables;

use std::{io, path::Path};

use protocol::wire::{ContainerSpec, ServiceSpec, TaskSpec, task_spec::Runtime};

use crate::{Options, Stack};

/// Files by their paths below the working directory `/app`, and how they are deployed.
#[derive(Clone, Debug)]
struct Folder {
    files: Vec<(String, Vec<u8>)>,
    options: Options,
    is_compose: bool,
}

impl Folder {
    /// A folder with the compose file `a.yml`.
    fn of(text: impl AsRef<[u8]>) -> Self {
        let options = Options { folder: "/app".into(), ..Options::default() };
        Self { files: Vec::new(), options, is_compose: false }.then("a.yml", text)
    }

    /// Adds a compose file that overrides the earlier ones.
    fn then(mut self, name: &str, text: impl AsRef<[u8]>) -> Self {
        self.options.files.push(name.into());
        self.with(name, text)
    }

    fn with(mut self, name: &str, content: impl AsRef<[u8]>) -> Self {
        self.files.insert(0, (name.to_owned(), content.as_ref().to_vec()));
        self
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.options.environment.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Returns the stack `demo` and the merged file, or the first error.
    fn load(&self) -> Result<(Stack, String), String> {
        let read = |path: &Path| {
            let found = self.files.iter().find(|(name, _)| Path::new("/app").join(name) == path);
            found.map(|(_, content)| content.clone()).ok_or(io::ErrorKind::NotFound.into())
        };
        let project = if self.is_compose {
            crate::load_as_compose(&self.options, None, &read)
        } else {
            crate::load(&self.options, &read)
        };
        let project = project.map_err(|error| error.to_string())?;
        let merged = project.to_yaml();
        let stack = crate::convert(project, "demo").map_err(|error| error.to_string())?;
        match stack.refusals.first() {
            Some(refusal) => Err(refusal.to_string()),
            None => Ok((stack, merged)),
        }
    }

    #[track_caller]
    fn stack(&self) -> Stack {
        self.load().unwrap().0
    }

    #[track_caller]
    fn error(&self) -> String {
        self.load().map(|(_, merged)| merged).unwrap_err()
    }

    #[track_caller]
    fn warnings(&self) -> Vec<String> {
        self.stack().warnings.iter().map(ToString::to_string).collect()
    }

    /// The spec of the service `a`.
    #[track_caller]
    fn spec(&self) -> ServiceSpec {
        self.stack()
            .services
            .into_iter()
            .map(|one| one.spec)
            .find(|spec| name(spec) == "demo_a")
            .unwrap()
    }

    #[track_caller]
    fn task(&self) -> TaskSpec {
        self.spec().task.unwrap()
    }

    #[track_caller]
    fn container(&self) -> ContainerSpec {
        let Some(Runtime::Container(container)) = self.task().runtime else {
            panic!("no container")
        };
        container
    }
}

fn name(spec: &ServiceSpec) -> &str {
    &spec.annotations.as_ref().unwrap().name
}

/// A folder whose service `a` has an image and these lines, from line 4. A line that begins with `^`
/// belongs to the top level.
fn service(lines: &str) -> Folder {
    let line = |line: &str| {
        line.strip_prefix('^').map_or(format!("    {line}\n"), |top| format!("{top}\n"))
    };
    Folder::of(format!(
        "services:\n  a:\n    image: x\n{}",
        lines.lines().map(line).collect::<String>()
    ))
}

/// Everything that a stack sends to a cluster, as text.
fn objects(stack: &Stack) -> String {
    let services: Vec<_> = stack.services.iter().map(|one| (&one.spec, &one.depends_on)).collect();
    let networks: Vec<_> = stack.networks.iter().map(|one| &one.value).collect();
    let payloads: Vec<_> =
        stack.secrets.own.iter().chain(&stack.configs.own).map(|one| &one.value).collect();
    format!("{services:?} {networks:?} {payloads:?}")
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
