//! Brings the new image of each service to one of its nodes before a deployment changes anything. Only a node can tell
//! whether it gets an image, because it has logins, mirrors and images of its own.

use std::time::Duration;

use compose::plan::{PlannedService, StackPlan};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    cluster_image,
    image::{ImageReference, is_host},
    swarm::{
        ImagePull, LackingNode, LocateImageRequest, PullImageRequest, WantedImage,
        image_pull::State, projects_client::ProjectsClient,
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
pub(super) struct PullManner {
    /// How long all pulls may take.
    pub(super) limit: Duration,
    pub(super) is_quiet: bool,
}

/// A service that gets another image, or its first.
struct NewImage<'p> {
    service: &'p PlannedService,
    spec: &'p ServiceSpec,
    image: WantedImage,
}

/// Fails if the nodes of a service cannot get its new image. A service whose nodes cannot be asked passes.
pub(super) async fn fetch(
    client: &Client,
    plan: &StackPlan,
    manner: PullManner,
) -> Result<(), Error> {
    let new_images = stream::iter(plan.services.iter().filter_map(NewImage::of));
    let fetches = new_images.map(|new| async move { new.fetch(client, manner).await });
    let all = fetches.buffer_unordered(CONCURRENT_SERVICES_MAX).try_collect::<()>();

    match timeout(manner.limit, all).await {
        // Docker's managers and those of earlier releases cannot ask their nodes.
        Ok(Err(error)) if error.has_code(Code::Unimplemented) => Ok(()),
        Ok(outcome) => outcome,
        Err(_) => Err(Error::Failed(format!(
            "timed out after {} s (--wait-timeout) while the nodes pulled the new images, so \
             nothing was deployed",
            manner.limit.as_secs_f64()
        ))),
    }
}

impl<'p> NewImage<'p> {
    /// Returns `None` for a service that keeps its image, starts no container, or gets its image from the managers.
    fn of(service: &'p PlannedService) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let container = spec.container()?;
        let name = &container.image;

        let deployed = service.running_spec().filter(|running| starts_tasks(running));
        let is_kept =
            deployed.and_then(ServiceSpec::container).is_some_and(|old| old.image == *name);
        let is_from_registry = !is_host(name) && !name.starts_with(cluster_image::PREFIX);
        if is_kept || !is_from_registry || !starts_tasks(spec) {
            return None;
        }

        let registry_auth = container.pull_options.clone().unwrap_or_default().registry_auth;
        Some(Self { service, spec, image: WantedImage { name: name.clone(), registry_auth } })
    }

    /// Lets one node after the other try, until one has the image.
    async fn fetch(&self, client: &Client, manner: PullManner) -> Result<(), Error> {
        let mut leader = ProjectsClient::new(client.channel.clone());
        let request = LocateImageRequest { spec: Some(self.spec.clone()) };
        let located = within(ANSWER_TIMEOUT, async { Ok(leader.locate_image(request).await?) });

        let mut first_failure = None;
        for node in located.await?.into_inner().lacking_nodes {
            let pull = self.pull_on(client, &node, manner).await?;
            match pull.state() {
                State::Present => return Ok(()),
                State::Failed if first_failure.is_none() => {
                    first_failure = Some(self.refusal(&node, &pull.message));
                }
                State::Failed | State::Unknown | State::Pulling => {}
            }
        }
        first_failure.map_or(Ok(()), Err)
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

    fn refusal(&self, node: &LackingNode, cause: &str) -> Error {
        let name = ImageReference::of(&self.image.name).without_digest;
        let mut text = format!(
            "node {} cannot pull the image {name}, so nothing was deployed: {cause}; push the image \
             or correct its name",
            node.name
        );
        if self.image.registry_auth.is_empty() {
            text += ", or pass on your `docker login` with --with-registry-auth";
        }
        self.service.wanted.place.diagnostic(text).into()
    }
}

fn starts_tasks(spec: &ServiceSpec) -> bool {
    spec.replicas() != Some(0) || spec.is_autoscaled()
}
