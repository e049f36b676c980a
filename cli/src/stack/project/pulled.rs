//! Remembers for which services `swarmctl pull` has asked that the next `up` follows the tags of their images.
//!
//! As under Compose, a pull concerns only its own machine. In the cluster, the record would either change a service,
//! or let a deployer decide what an admin's next deployment does.

use std::{collections::BTreeSet, fs, io, path::PathBuf};

use swarm_client::{Client, Error, error::reason};

use crate::user_state;

/// The pulled services of one project in one cluster.
#[derive(Default)]
pub(crate) struct PulledServices {
    /// The file with one name on each line; `None` if the user has no home folder.
    file: Option<PathBuf>,
    pub(crate) names: BTreeSet<String>,
}

impl PulledServices {
    /// Reads the record of a project, for `pull`.
    pub(crate) async fn load(client: &mut Client, stack: &str) -> Result<Self, Error> {
        let Some(folder) = folder_of(stack) else { return Ok(Self::default()) };
        let file = folder.join(client.cluster("default").await?.id);

        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(|error| failure("read", &file, &error))?,
        };
        Ok(Self { names: text.lines().map(str::to_owned).collect(), file: Some(file) })
    }

    /// Reads the record of a project, for `up`. Most projects have none, and then need no request.
    pub(crate) async fn load_if_any(client: &mut Client, stack: &str) -> Result<Self, Error> {
        if folder_of(stack).is_some_and(|folder| folder.exists()) {
            return Self::load(client, stack).await;
        }
        Ok(Self::default())
    }

    pub(crate) fn save(&self) -> Result<(), Error> {
        let Some(file) = &self.file else {
            let text = "cannot remember the pull: set HOME, or use `swarmctl up --pull always`";
            return Err(Error::Failed(text.to_owned()));
        };

        let text: String = self.names.iter().map(|name| format!("{name}\n")).collect();
        let folder = file.parent().expect("it is in the folder of its project");
        let written = fs::create_dir_all(folder).and_then(|()| fs::write(file, text));
        written.map_err(|error| failure("write", file, &error))
    }

    /// Forgets the services that a deployment has updated.
    pub(crate) fn forget(mut self, deployed: &BTreeSet<String>) -> Result<(), Error> {
        if self.names.is_disjoint(deployed) {
            return Ok(());
        }
        self.names.retain(|name| !deployed.contains(name));
        self.save()
    }
}

/// Returns the folder with a project's records, one for each cluster.
fn folder_of(stack: &str) -> Option<PathBuf> {
    Some(user_state::folder()?.join("pulled").join(stack))
}

fn failure(verb: &str, file: &std::path::Path, error: &io::Error) -> Error {
    Error::Failed(format!("cannot {verb} {}: {}", file.display(), reason(error)))
}
