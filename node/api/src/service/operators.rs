//! Checks the requests of deployers against their limits, and those of limited operators against their projects.

use std::{collections::BTreeSet, convert::Infallible, future::ready, time::Duration};

use actors_security::access::logic::{
    credentials, deployer,
    projects::{Reach, RequestCheck, checks_each_message},
};
use actors_state::{api::Caller, store::View};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use protocol::{
    image::ImageReference,
    operator::OperatorRole,
    remedy,
    rpc::Rpc,
    swarm::{GetDistributionRequest, WantedImage, images_client::ImagesClient},
};
use tokio::time::timeout;
use tonic::{Status, body::Body};
use tower::Service;

use super::{
    access::Access,
    control::checked,
    first_message::{FirstMessage, PREFIX_BYTES},
};

/// How long the first message of such an operator may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The services behind the API layer.
pub trait InnerServices:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static
{
}

impl<S> InnerServices for S where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static
{
}

/// Admits the messages of one call.
struct RequestGate<S> {
    rpc: &'static Rpc,
    view: View,
    /// `None` if the operator may use all projects.
    reach: Option<Reach>,
    services: S,
    /// The repositories from which the operator has turned out to be able to pull.
    proven: BTreeSet<String>,
}

/// The body of a request, as a sequence of messages.
struct RequestMessages {
    body: Body,
    pending: FirstMessage,
}

/// Returns an authorized request as a service gets it.
pub(super) async fn restrict(
    access: &Access,
    rpc: &'static Rpc,
    services: impl InnerServices,
    request: Request<Body>,
) -> Result<Request<Body>, Status> {
    let Some(caller @ Caller::Operator { name, role }) = request.extensions().get() else {
        return Ok(request);
    };
    let view = (access.view)();
    let reach = Reach::of_caller(&view, caller);
    if reach.is_none() && *role != OperatorRole::Deployer {
        return Ok(request);
    }

    let name = name.clone();
    let (head, body) = request.into_parts();
    let mut messages = RequestMessages { body, pending: FirstMessage::default() };
    let late = |_| Status::deadline_exceeded("the request was not sent in time");
    let first =
        timeout(READ_TIMEOUT, messages.next()).await.map_err(late)??.ok_or_else(unreadable)?;

    let mut gate = RequestGate { rpc, view, reach, services, proven: BTreeSet::new() };
    let admitted = gate.admit(first.clone()).await?;
    // These errors can name services, so they come after the check that the operator reaches them.
    if deployer::is_checked(rpc) {
        checked(deployer::check(&name, rpc, &first[PREFIX_BYTES..], &gate.view))?;
    }

    let first = stream::once(ready(Ok(Frame::data(admitted))));
    let body = if checks_each_message(rpc) {
        Body::new(StreamBody::new(first.chain(stream::try_unfold((gate, messages), admit_next))))
    } else {
        // Services take only the first message of a call that is no stream.
        let read = stream::once(ready(Ok(Frame::data(messages.pending.0.freeze()))));
        Body::new(StreamBody::new(first.chain(read).chain(BodyStream::new(messages.body))))
    };
    Ok(Request::from_parts(head, body))
}

type OpenStream<S> = (RequestGate<S>, RequestMessages);

async fn admit_next<S: InnerServices>(
    (mut gate, mut messages): OpenStream<S>,
) -> Result<Option<(Frame<Bytes>, OpenStream<S>)>, Status> {
    let Some(next) = messages.next().await? else { return Ok(None) };
    let admitted = gate.admit(next).await?;

    Ok(Some((Frame::data(admitted), (gate, messages))))
}

fn unreadable() -> Status {
    Status::invalid_argument("the request is incomplete, compressed or too large")
}

impl RequestMessages {
    /// Returns the next message with its prefix.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let mut data = Bytes::new();

        loop {
            if let Some(message) = self.pending.push(&data).map_err(|_| unreadable())? {
                let length = PREFIX_BYTES + message.len();
                return Ok(Some(self.pending.0.split_to(length).freeze()));
            }

            data = match self.body.frame().await {
                Some(frame) => frame?.into_data().map_err(|_| unreadable())?,
                None if self.pending.0.is_empty() => return Ok(None),
                None => return Err(unreadable()),
            };
        }
    }
}

impl<S: InnerServices> RequestGate<S> {
    /// Checks a message with its prefix, and returns it as the service gets it.
    async fn admit(&mut self, framed: Bytes) -> Result<Bytes, Status> {
        let message = &framed[PREFIX_BYTES..];
        let unproven =
            self.reach.as_ref().map(|reach| RequestCheck::of_message(reach, self.rpc, message));
        for image in checked(unproven.transpose())?.unwrap_or_default() {
            self.prove(image).await?;
        }

        let Some(restored) =
            checked(credentials::restore(self.rpc, message, &self.view, self.reach.as_ref()))?
        else {
            return Ok(framed);
        };
        let length = u32::try_from(restored.len()).map_err(|_| unreadable())?;
        Ok([&[0], &length.to_be_bytes()[..], &restored].concat().into())
    }

    /// Asks the registry of an image whether the operator may pull it. A node would not ask: it has logins of its own, and the
    /// images of all its tasks.
    async fn prove(
        &mut self,
        WantedImage { name, registry_auth }: WantedImage,
    ) -> Result<(), Status> {
        if !self.proven.insert(ImageReference::of(&name).name.to_owned()) {
            return Ok(());
        }

        let mut registries = ImagesClient::new(self.services.clone());
        let answer = registries
            .get_distribution(GetDistributionRequest { image: name.clone(), registry_auth })
            .await;
        answer.map(drop).map_err(|refusal| unproven_image(&name, &refusal))
    }
}

fn unproven_image(image: &str, refusal: &Status) -> Status {
    let sharing = remedy::share_image(format!("{:.300}", ImageReference::of(image).name));
    let cause = refusal.message();

    Status::permission_denied(format!(
        "Permission denied: a key for some projects may use the image {image:.300} only if its registry agrees: log in \
         and pass --with-registry-auth, or ask an admin to run {sharing}. The lookup has failed with: {cause:.300}"
    ))
}
