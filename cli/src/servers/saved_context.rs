//! Chooses the context in which `node add` saves the servers of a cluster.

use swarm_client::{
    Error,
    ssh::{SshContext, SshDestination},
};

use crate::contexts;

/// A context that is about to be written.
pub(super) struct SavedContext {
    pub(super) name: String,
    pub(super) servers: Vec<SshDestination>,
}

impl SavedContext {
    /// Finds the context of a cluster, or else makes a new one. `cluster_id` is `None` for a cluster that is yet to be
    /// created. A name never changes its cluster, and a cluster gets no second name that could be taken for another one.
    pub(super) fn find(
        wanted_name: Option<&str>,
        cluster_id: Option<&str>,
        servers: &[SshDestination],
    ) -> Result<Self, Error> {
        let mut context = match cluster_id.and_then(Self::of_cluster) {
            Some(saved) => saved,
            None => Self::new(wanted_name.map_or_else(|| name_after(&servers[0]), str::to_owned))?,
        };

        if wanted_name.is_some_and(|wanted| wanted != context.name) {
            return Err(Error::usage(format!(
                "the servers would join the cluster of the context {}: drop --name, or add \
                 --new-cluster to create another cluster",
                context.name
            )));
        }

        context.add(servers);
        Ok(context)
    }

    /// Adds the servers that it lacks.
    pub(super) fn add<'s>(&mut self, servers: impl IntoIterator<Item = &'s SshDestination>) {
        for server in servers {
            if !self.servers.contains(server) {
                self.servers.push(server.clone());
            }
        }
    }

    pub(super) fn of_cluster(cluster_id: &str) -> Option<Self> {
        contexts::saved_names().into_iter().find_map(|name| {
            let saved = contexts::read_ssh(&contexts::file_of(&name).ok()?)?;
            let is_same = saved.cluster_id.as_deref() == Some(cluster_id);

            is_same.then_some(Self { name, servers: saved.servers })
        })
    }

    fn new(name: String) -> Result<Self, Error> {
        let file = contexts::file_of(&name)?;

        if file.exists() {
            return Err(Error::Failed(format!(
                "the context {name} exists: choose another name with --name, or delete {}",
                file.display()
            )));
        }
        Ok(Self { name, servers: Vec::new() })
    }

    pub(super) fn save(&self, cluster_id: String) -> Result<(), Error> {
        let mut context = SshContext::of(&self.servers);
        context.cluster_id = Some(cluster_id);

        contexts::save_ssh(&self.name, &context)
    }
}

fn name_after(server: &SshDestination) -> String {
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '.';
    let words = server.host().split(is_separator).filter(|word| !word.is_empty());

    Vec::from_iter(words).join("-")
}
