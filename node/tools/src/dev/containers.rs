//! The containers of a temporary cluster: a sample, if the engine of this machine has a suitable
//! image, and what nodes have not removed yet.

use std::{path::Path, time::Duration};

use anyhow::{Result, bail};
use bollard::{
    API_DEFAULT_VERSION, Docker,
    models::{ImageSummary, LocalNodeState},
    query_parameters::ListImagesOptions,
};
use node_containers::EngineAddress;
use node_daemon::{
    configuration::Configuration,
    state_directory::{CONTAINERS, node_id},
};
use node_executor::ExecutorKind;
use protocol::{
    image::ImageReference,
    wire::{ContainerSpec, ServiceSpec},
};
use tokio::time::{sleep, timeout};

use super::{has_entries, sample, states};

/// The images that can be a sample: servers that need no settings. The first one that the engine
/// has is used.
const SERVERS: [&str; 4] = ["redis", "nginx", "httpd", "memcached"];

/// How long the engine may take to list its images.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(2);

/// How long nodes may take to remove their containers.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A service that runs an image of this machine.
#[derive(Debug)]
pub(super) struct ContainerSample {
    pub(super) name: String,
    image: String,
}

impl ContainerSample {
    /// Looks for an image on the engine of the nodes. Nothing is downloaded.
    pub(super) async fn find(configuration: &Configuration) -> Option<Self> {
        let images = timeout(IMAGES_TIMEOUT, images(configuration)).await.ok()?;
        Self::select(&images?)
    }

    fn select(images: &[ImageSummary]) -> Option<Self> {
        SERVERS.iter().find_map(|server| {
            let is_server = |name: &&String| ImageReference::of(name).name == *server;
            images.iter().find_map(|image| {
                let tag = image.repo_tags.iter().find(is_server)?;
                // Nodes do not pull an image again if its name has a digest. Those that were built
                // here have none.
                let pulled = image.repo_digests.iter().find(is_server);
                let digest = pulled.and_then(|name| ImageReference::of(name).digest);
                let digest = digest.map(|digest| format!("@{digest}")).unwrap_or_default();
                let name = format!("{}-{server}", sample::NAME);
                Some(Self { name, image: format!("{tag}{digest}") })
            })
        })
    }

    /// Returns the spec of the service.
    pub(super) fn spec(&self) -> ServiceSpec {
        let container = ContainerSpec { image: self.image.clone(), ..ContainerSpec::default() };
        sample::service(&self.name, container, 1)
    }
}

/// Returns the images of the engine, or `None` if the nodes run no containers on it.
async fn images(configuration: &Configuration) -> Option<Vec<ImageSummary>> {
    let (limit, version) = (IMAGES_TIMEOUT.as_secs(), API_DEFAULT_VERSION);
    let engine = match &configuration.engine_addr {
        EngineAddress::Unix(path) => {
            Docker::connect_with_unix(&path.to_string_lossy(), limit, version)
        }
        EngineAddress::Tcp(address) => Docker::connect_with_http(address, limit, version),
    };
    // An engine refuses versions that it does not speak.
    let engine = engine.ok()?.negotiate_version().await.ok()?;
    let is_used = match configuration.executor {
        ExecutorKind::Process => false,
        ExecutorKind::Docker => true,
        // An engine that is a node itself runs containers as such.
        ExecutorKind::Auto => {
            let swarm = engine.info().await.ok()?.swarm;
            swarm.and_then(|swarm| swarm.local_node_state) != Some(LocalNodeState::ACTIVE)
        }
    };
    if is_used { engine.list_images(None::<ListImagesOptions>).await.ok() } else { None }
}

/// Waits until the nodes have removed their containers, which they do after the tasks are gone from
/// the cluster.
pub(super) async fn await_removal(folder: &Path) -> Result<()> {
    let removed = async {
        while states(folder).any(|state| has_entries(&state.join(CONTAINERS))) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(REMOVAL_TIMEOUT, removed).await.is_err() {
        bail!("some containers were not removed within {} seconds", REMOVAL_TIMEOUT.as_secs());
    }
    Ok(())
}

/// Returns the command that removes the containers that nodes have left, if there may be any.
pub(super) fn removal_command(folder: &Path) -> Option<String> {
    let owners = states(folder).filter(|state| has_entries(&state.join(CONTAINERS)));
    let containers = owners.filter_map(|state| node_id(&state)).map(|node| {
        format!("$(docker ps --all --quiet --filter label=com.docker.swarm.node.id={node})")
    });
    let containers: Vec<_> = containers.collect();
    (!containers.is_empty()).then(|| format!("docker rm --force {}", containers.join(" ")))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use actors_runtime::environment::Clock;

    use super::*;
    use node_os::clock::SystemClock;
    use node_transport::identity::Identity;

    fn image(tags: &[&str], digests: &[&str]) -> ImageSummary {
        let [repo_tags, repo_digests] =
            [tags, digests].map(|names| names.iter().map(|&name| name.to_owned()).collect());
        ImageSummary { repo_tags, repo_digests, ..ImageSummary::default() }
    }

    #[test]
    fn sample_is_a_known_server_that_the_engine_has() {
        let selected = |images: &[ImageSummary]| {
            ContainerSample::select(images).map(|sample| (sample.name, sample.image))
        };
        let some = |name: &str, image: &str| Some((name.to_owned(), image.to_owned()));
        let unknown = image(&["redis-exporter:1", "me/redis:1", "postgres:9"], &["a@sha256:1"]);
        let untagged = image(&[], &["redis@sha256:2"]);
        let others = [unknown, untagged, image(&["nginx:1"], &[])];
        assert_eq!(selected(&others[..2]), None);
        assert_eq!(selected(&others), some("sample-nginx", "nginx:1"));
        let redis = image(&["me/redis:2", "redis:3.0.5"], &["me/redis@sha256:3", "redis@sha256:4"]);
        let images = [&others[..], &[redis]].concat();
        assert_eq!(selected(&images), some("sample-redis", "redis:3.0.5@sha256:4"));
    }

    #[test]
    fn containers_that_are_left_can_be_removed_by_their_nodes() {
        let folder = tempfile::tempdir().unwrap();
        let nodes = ["a", "b"].map(|name| {
            let certificates = folder.path().join(name).join("certificates");
            fs::create_dir_all(&certificates).unwrap();
            let identity = Identity::open(&certificates, &SystemClock.now()).unwrap();
            identity.node_id().to_string()
        });
        assert_eq!(removal_command(folder.path()), None);
        let records = folder.path().join("b").join(CONTAINERS);
        fs::create_dir_all(&records).unwrap();
        assert_eq!(removal_command(folder.path()), None, "all were removed");
        fs::write(records.join("task"), "").unwrap();
        let command = removal_command(folder.path()).unwrap();
        assert!(command.contains(&nodes[1]) && !command.contains(&nodes[0]), "{command}");
    }

    #[tokio::test(start_paused = true)]
    async fn end_waits_for_the_removal_of_containers() {
        let folder = tempfile::tempdir().unwrap();
        let records = folder.path().join("a").join(CONTAINERS);
        fs::create_dir_all(&records).unwrap();
        await_removal(folder.path()).await.unwrap();
        fs::write(records.join("task"), "").unwrap();
        let late = await_removal(folder.path()).await.unwrap_err();
        assert_eq!(late.to_string(), "some containers were not removed within 30 seconds");
    }
}
