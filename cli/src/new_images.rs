//! Brings the new image of each service to one of its nodes before a deployment changes anything. Only a node can tell
//! whether it gets an image, because it has logins, mirrors and images of its own.

use std::{collections::BTreeMap, time::Duration};

use compose::plan::{PlannedService, StackPlan};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    cluster_image,
    image::{ImageReference, is_host},
    swarm::{
        ImagePaths, ImagePull, LackingNode, LocateImageRequest, LocateImageResponse,
        PullImageRequest, WantedImage, image_pull::State, projects_client::ProjectsClient,
    },
    wire::ServiceSpec,
};
use swarm_client::{Client, Error, convergence::within};
use tokio::time::timeout;
use tonic::Code;

use crate::text;

/// For how many services the leader is asked at once.
const CONCURRENT_SERVICES_MAX: usize = 4;

/// How long the leader may take to answer. It waits for up to 30 seconds for a node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);

/// How a deployment waits for its images.
#[derive(Clone, Copy)]
pub(crate) struct PullManner {
    /// How long all pulls may take.
    pub(crate) limit: Duration,
    pub(crate) is_quiet: bool,
}

impl PullManner {
    /// Waits for pulls, up to the limit. Returns `None` if the leader is Docker or of release 0.6, which lack the calls.
    async fn wait_for<T>(
        self,
        pulls: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        match timeout(self.limit, pulls).await {
            Ok(Err(error)) if error.has_code(Code::Unimplemented) => Ok(None),
            Ok(outcome) => outcome.map(Some),
            Err(_) => Err(Error::Failed(format!(
                "timed out after {} s (--wait-timeout) while the nodes pulled the new images, so \
                 nothing was deployed",
                self.limit.as_secs_f64()
            ))),
        }
    }
}

/// The image of a service, on its way to a node.
struct NewImage<'s> {
    spec: &'s ServiceSpec,
    image: WantedImage,
}

/// What has become of an image.
enum Fetched {
    /// A node has it. A node of release 0.6 does not say which volumes it declares.
    Present(Option<ImagePaths>),
    /// No node can be asked.
    Unknown,
    /// The nodes cannot get it, for this reason.
    Refused(String),
}

/// Fails if the nodes of a service cannot get its new image. A service whose nodes cannot be asked passes. Returns the
/// volumes that these images declare, by the name of the service.
pub(crate) async fn fetch(
    client: &Client,
    plan: &StackPlan,
    manner: PullManner,
) -> Result<BTreeMap<String, ImagePaths>, Error> {
    let fetches = stream::iter(&plan.services).map(|service| fetch_for(client, service, manner));
    let all = fetches.buffer_unordered(CONCURRENT_SERVICES_MAX).try_collect::<Vec<_>>();

    Ok(manner.wait_for(all).await?.into_iter().flatten().flatten().collect())
}

/// Brings the image of a service to a node if it is new. Returns the name of the service, and the volumes of that image.
async fn fetch_for(
    client: &Client,
    service: &PlannedService,
    manner: PullManner,
) -> Result<Option<(String, ImagePaths)>, Error> {
    let Some(new) = service.spec.as_ref().and_then(NewImage::of) else { return Ok(None) };

    let deployed = service.running_spec().filter(|running| starts_tasks(running));
    if deployed.and_then(ServiceSpec::container).is_some_and(|old| old.image == new.image.name) {
        return Ok(None);
    }

    match new.fetch(client, manner).await? {
        Fetched::Present(Some(paths)) => Ok(Some((new.spec.name().to_owned(), paths))),
        Fetched::Present(None) | Fetched::Unknown => Ok(None),
        Fetched::Refused(reason) => Err(service.wanted.place.diagnostic(reason).into()),
    }
}

/// Returns the volumes that the image of a spec declares; `None` if no node can be asked. Fails if the nodes cannot get
/// that image.
pub(crate) async fn declared_volumes(
    client: &Client,
    spec: &ServiceSpec,
    manner: PullManner,
) -> Result<Option<ImagePaths>, Error> {
    let Some(new) = NewImage::of(spec) else { return Ok(None) };

    match manner.wait_for(new.fetch(client, manner)).await? {
        Some(Fetched::Present(paths)) => Ok(paths),
        Some(Fetched::Refused(reason)) => Err(Error::Failed(reason)),
        Some(Fetched::Unknown) | None => Ok(None),
    }
}

/// What a node has found in an image.
#[derive(Default)]
pub(crate) struct SearchedImage {
    /// Those of the searched paths at which it has files.
    pub(crate) filled_paths: Vec<String>,
    pub(crate) declared: Option<ImagePaths>,
}

/// Searches the image of a spec for files at some paths. Finds nothing if no node can be asked, or can get the image.
pub(crate) async fn search(
    client: &Client,
    spec: &ServiceSpec,
    paths: Vec<String>,
    manner: PullManner,
) -> Result<SearchedImage, Error> {
    let Some(new) = NewImage::of(spec) else { return Ok(SearchedImage::default()) };
    let Some(Fetched::Present(Some(declared))) = manner.wait_for(new.fetch(client, manner)).await?
    else {
        return Ok(SearchedImage::default());
    };

    let filled_paths = new.locate(client, paths).await?.filled_paths;
    Ok(SearchedImage { filled_paths, declared: Some(declared) })
}

impl<'s> NewImage<'s> {
    /// Returns `None` for a service that starts no container, or gets its image from the managers.
    fn of(spec: &'s ServiceSpec) -> Option<Self> {
        let container = spec.container()?;
        let name = &container.image;

        let is_from_registry = !is_host(name) && !name.starts_with(cluster_image::PREFIX);
        if !is_from_registry || !starts_tasks(spec) {
            return None;
        }

        let registry_auth = container.pull_options.clone().unwrap_or_default().registry_auth;
        Some(Self { spec, image: WantedImage { name: name.clone(), registry_auth } })
    }

    /// Asks which node has the image, and at which of some paths it has files.
    async fn locate(
        &self,
        client: &Client,
        probed_paths: Vec<String>,
    ) -> Result<LocateImageResponse, Error> {
        let mut leader = ProjectsClient::new(client.channel.clone());
        let request = LocateImageRequest { spec: Some(self.spec.clone()), probed_paths };

        let call = async { Ok(leader.locate_image(request).await?) };
        Ok(within(ANSWER_TIMEOUT, call).await?.into_inner())
    }

    /// Lets one node after the other try, until one has the image.
    async fn fetch(&self, client: &Client, manner: PullManner) -> Result<Fetched, Error> {
        let located = self.locate(client, Vec::new()).await?;
        if located.declared_volumes.is_some() {
            return Ok(Fetched::Present(located.declared_volumes));
        }

        let mut first_failure = None;
        for node in located.lacking_nodes {
            let pull = self.pull_on(client, &node, manner).await?;
            match pull.state() {
                State::Present => return Ok(Fetched::Present(pull.declared_volumes)),
                State::Failed if first_failure.is_none() => {
                    first_failure = Some(self.describe_failure(&node, &pull.message));
                }
                State::Failed | State::Unknown | State::Pulling => {}
            }
        }
        Ok(first_failure.map_or(Fetched::Unknown, Fetched::Refused))
    }

    /// Returns the last report of a node on its pull.
    async fn pull_on(
        &self,
        client: &Client,
        node: &LackingNode,
        manner: PullManner,
    ) -> Result<ImagePull, Error> {
        let mut leader = ProjectsClient::new(client.channel.clone());
        let request =
            PullImageRequest { node_id: node.id.clone(), image: Some(self.image.clone()) };

        loop {
            let call = async { Ok(leader.pull_image(request.clone()).await?) };
            let pull = within(ANSWER_TIMEOUT, call).await?.into_inner();
            if pull.state() != State::Pulling {
                return Ok(pull);
            }

            if !manner.is_quiet {
                text::report_line(format!("Waiting for node {}: {}", node.name, pull.message));
            }
        }
    }

    fn describe_failure(&self, node: &LackingNode, cause: &str) -> String {
        let name = ImageReference::of(&self.image.name).without_digest;
        let mut text = format!(
            "node {} cannot pull the image {name}, so nothing was deployed: {cause}; push the image \
             or correct its name",
            node.name
        );
        if self.image.registry_auth.is_empty() {
            text += ", or pass on your `docker login` with --with-registry-auth";
        }
        text
    }
}

fn starts_tasks(spec: &ServiceSpec) -> bool {
    spec.replicas() != Some(0) || spec.is_autoscaled()
}
