//! A registry on loopback, from which the engine pulls one image once. The registry needs a password, because
//! containers on the host's network can reach loopback too.

use std::{
    cell::Cell,
    convert::Infallible,
    future::ready,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream, FuturesUnordered},
};
use http::{Request, Response, StatusCode, header, response::Builder};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use protocol::random::os_random;
use protocol::{
    cluster_image::MANIFEST_TYPE,
    id::Id,
    swarm::{Blob, StoredImage},
};
use subtle::ConstantTimeEq;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tonic::Status;

use crate::sources::ImageSources;

const CONNECTIONS_MAX: usize = 32;
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

type RegistryAnswer = Response<StreamBody<BoxStream<'static, Result<Frame<Bytes>, Status>>>>;

/// Serves the manifest of one image, and streams its blobs from the managers.
pub struct LoopbackRegistry<'i> {
    listener: TcpListener,
    pub address: SocketAddr,
    /// The password, which is also the name of the user.
    pub password: String,
    /// Whether a client with the password has called.
    pub is_reached: Cell<bool>,
    sources: &'i ImageSources,
    /// The image as its task names it.
    name: &'i str,
    image: &'i StoredImage,
}

impl<'i> LoopbackRegistry<'i> {
    /// Listens on a free port of loopback, with a new password.
    pub async fn bind(
        sources: &'i ImageSources,
        name: &'i str,
        image: &'i StoredImage,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let password = Id::random(&mut os_random()).to_string();

        Ok(Self { listener, address, password, is_reached: false.into(), sources, name, image })
    }

    /// Serves until a blob cannot be fetched from any manager, and returns that error. The caller then cancels the
    /// pull, because the engine would otherwise retry for minutes.
    pub async fn serve(&self) -> Status {
        let (failures, mut failed) = mpsc::channel(1);
        let mut connections = FuturesUnordered::new();

        loop {
            let has_room = connections.len() < CONNECTIONS_MAX;
            tokio::select! {
                biased;
                Some(status) = failed.recv() => return status,
                accepted = self.listener.accept(), if has_room => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream, &failures)),
                    Err(error) => return error.into(),
                },
                Some(_) = connections.next() => {}
            }
        }
    }

    /// Answers the requests of one connection. A client that sends no headers in time is dropped, because the
    /// number of connections is limited.
    async fn serve_connection(
        &self,
        stream: TcpStream,
        failures: &mpsc::Sender<Status>,
    ) -> hyper::Result<()> {
        stream.set_nodelay(true).ok();
        let answer = |request| ready(Ok::<_, Infallible>(self.answer(&request, failures)));

        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        server.serve_connection(TokioIo::new(stream), service_fn(answer)).await
    }

    /// Answers the three requests of a pull: for `/v2/`, which probes the registry, for the manifest and for a blob.
    fn answer(
        &self,
        request: &Request<Incoming>,
        failures: &mpsc::Sender<Status>,
    ) -> RegistryAnswer {
        if !self.has_password(request) {
            let challenge = head(StatusCode::UNAUTHORIZED)
                .header(header::WWW_AUTHENTICATE, r#"Basic realm="swarmd""#);
            return without_body(challenge);
        }
        self.is_reached.set(true);

        let path = request.uri().path();
        if path.ends_with(&format!("/manifests/{}", self.image.digest)) {
            return self.answer_with_manifest();
        }

        let last_segment = path.rsplit('/').next().unwrap_or_default();
        if let Some(blob) = self.image.blobs.iter().find(|blob| blob.digest == last_segment) {
            return self.answer_with_blob(blob, failures.clone());
        }

        let is_probe = last_segment.is_empty();
        without_body(head(if is_probe { StatusCode::OK } else { StatusCode::NOT_FOUND }))
    }

    /// Whether a request has the password, as both user and password of Basic authentication. The comparison takes
    /// constant time, so that a client cannot find the password by timing its attempts.
    fn has_password(&self, request: &Request<Incoming>) -> bool {
        let Some(given) = request.headers().get(header::AUTHORIZATION) else { return false };

        let user_and_password = format!("{0}:{0}", self.password);
        let expected = format!("Basic {}", BASE64_STANDARD.encode(user_and_password));
        given.as_bytes().ct_eq(expected.as_bytes()).into()
    }

    fn answer_with_manifest(&self) -> RegistryAnswer {
        let manifest = self.image.manifest();
        let head = head(StatusCode::OK)
            .header(header::CONTENT_TYPE, MANIFEST_TYPE)
            .header("docker-content-digest", &self.image.digest);

        with_body(head, manifest.len() as u64, stream::iter([Ok(manifest.into())]).boxed())
    }

    /// Streams a blob from the managers. A failure is also sent to `failures`, which stops the registry, because
    /// the engine would otherwise retry for minutes.
    fn answer_with_blob(&self, blob: &Blob, failures: mpsc::Sender<Status>) -> RegistryAnswer {
        let parts = self.sources.fetch(self.name, &blob.digest, 0).inspect_err(move |status| {
            failures.try_send(status.clone()).ok();
        });

        with_body(head(StatusCode::OK), blob.bytes, parts.map_ok(|part| part.data).boxed())
    }
}

/// Begins a response with the header by which engines recognise a registry.
fn head(status: StatusCode) -> Builder {
    Response::builder().status(status).header("docker-distribution-api-version", "registry/2.0")
}

/// Completes a response with a streamed body of `bytes` bytes. This cannot fail: the only header text that varies is
/// the digest of the image.
fn with_body(
    head: Builder,
    bytes: u64,
    data: BoxStream<'static, Result<Bytes, Status>>,
) -> RegistryAnswer {
    let body = StreamBody::new(data.map_ok(Frame::data).boxed());
    head.header(header::CONTENT_LENGTH, bytes).body(body).expect("a digest is a valid header")
}

fn without_body(head: Builder) -> RegistryAnswer {
    with_body(head, 0, stream::empty().boxed())
}
