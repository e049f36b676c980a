//! Creates and removes the services of a temporary cluster, and chooses the ports for their HTTP routes.

use std::time::Duration;

use anyhow::{Result, anyhow};
use protocol::wire::{
    CreateServiceRequest, ListClustersRequest, ListServicesRequest, ListTasksRequest,
    RemoveServiceRequest, Service, ServiceSpec, UpdateClusterRequest,
    control_client::ControlClient,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status, transport::Channel};

use super::LISTING_BYTES_MAX;

/// The preferred ports of HTTP routes. They are easy to remember, and stacks rarely publish them.
const HTTP_PORT: u16 = 7080;
const HTTPS_PORT: u16 = 7443;

/// The maximum wait until the cluster accepts writes, and until all tasks are gone.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A client of the control API.
pub(super) struct SampleServices {
    control: ControlClient<Channel>,
}

impl SampleServices {
    pub(super) fn new(channel: Channel) -> Self {
        let control = ControlClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX);
        Self { control }
    }

    /// Creates a service as soon as the cluster has a leader.
    pub(super) async fn create(&mut self, spec: ServiceSpec) -> Result<()> {
        let request = CreateServiceRequest { spec: Some(spec) };
        match with_retries(async || self.control.create_service(request.clone()).await).await {
            Ok(_) => Ok(()),
            Err(status) if status.code() == Code::Unavailable => {
                Err(anyhow!("the swarm takes no writes: {}", status.message()))
            }
            Err(status) => Err(anyhow!("the sample is refused: {}", status.message())),
        }
    }

    /// Moves the cluster's HTTP routes to ports that are free and need no root.
    pub(super) async fn set_http_ports(&mut self) -> Result<()> {
        let ports = free_http_ports()?;

        let updated = with_retries(async || {
            let request = self.http_ports_request(&ports).await?;
            // Every failure becomes `Unavailable`, which is retried: a new leader also writes the
            // cluster object, and can outdate the version in the request.
            self.control
                .update_cluster(request)
                .await
                .map_err(|status| Status::unavailable(status.message()))
        });
        updated
            .await
            .map(drop)
            .map_err(|status| anyhow!("the swarm takes no writes: {}", status.message()))
    }

    /// Reads the cluster, and returns the update that changes only its HTTP ports.
    async fn http_ports_request(&mut self, ports: &str) -> Result<UpdateClusterRequest, Status> {
        let mut listed =
            self.control.list_clusters(ListClustersRequest::default()).await?.into_inner();
        let cluster =
            listed.clusters.pop().ok_or_else(|| Status::unavailable("it has no leader"))?;

        let mut spec = cluster.spec.unwrap_or_default();
        spec.http.get_or_insert_default().ports = ports.to_owned();
        Ok(UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: cluster.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            rotation: None,
        })
    }

    /// Removes every service, and waits until their tasks are gone from this machine.
    pub(super) async fn remove_all(&mut self) -> Result<()> {
        let control = &mut self.control;
        let services =
            with_retries(async || control.list_services(ListServicesRequest::default()).await)
                .await;
        for Service { id, .. } in services.map_err(refused)?.services {
            let request = RemoveServiceRequest { service_id: id };
            match with_retries(async || control.remove_service(request.clone()).await).await {
                // Another client may have removed it, or an earlier attempt whose response was lost.
                Err(status) if status.code() != Code::NotFound => return Err(refused(status)),
                Ok(_) | Err(_) => {}
            }
        }
        let gone = async {
            loop {
                let tasks =
                    with_retries(async || control.list_tasks(ListTasksRequest::default()).await)
                        .await;
                if tasks.map_err(refused)?.tasks.is_empty() {
                    return Ok(());
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let late =
            |_| Err(anyhow!("some tasks did not end within {} seconds", WAIT_TIMEOUT.as_secs()));
        timeout(WAIT_TIMEOUT, gone).await.unwrap_or_else(late)
    }
}

/// Returns two free ports as `HTTP,HTTPS`. If a preferred port is taken, binding port 0 lets the
/// system choose another.
fn free_http_ports() -> std::io::Result<String> {
    let bind = |port| std::net::TcpListener::bind(("127.0.0.1", port));
    let plain = bind(HTTP_PORT).or_else(|_| bind(0))?;
    let tls = bind(HTTPS_PORT).or_else(|_| bind(0))?;

    Ok(format!("{},{}", plain.local_addr()?.port(), tls.local_addr()?.port()))
}

/// Retries a call while the cluster has no leader.
async fn with_retries<T>(
    mut ask: impl AsyncFnMut() -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    let mut attempts = WAIT_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis();
    loop {
        attempts -= 1;
        match ask().await {
            Err(status) if status.code() == Code::Unavailable && attempts > 0 => {
                sleep(POLL_INTERVAL).await;
            }
            answer => return answer.map(Response::into_inner),
        }
    }
}

fn refused(status: Status) -> anyhow::Error {
    anyhow!("the swarm cannot be taken down: {}", status.message())
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        future::ready,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
    };

    use bytes::{BufMut, Bytes};
    use http_body_util::{BodyExt, Full};
    use hyper_util::{
        rt::{TokioExecutor, TokioIo},
        server::conn::auto,
        service::TowerToHyperService,
    };
    use prost::Message;
    use protocol::wire::{ListServicesResponse, ListTasksResponse, RemoveServiceResponse, Task};
    use tokio::net::UnixListener;
    use tonic::body::Body;

    use super::*;

    /// An expected call and its response.
    type Call = (&'static str, Result<Vec<u8>, Code>);

    fn services(ids: &[&str]) -> Call {
        let services = ids.iter().map(|&id| Service { id: id.to_owned(), ..Service::default() });
        let answer = ListServicesResponse { services: services.collect() };
        ("ListServices", Ok(answer.encode_to_vec()))
    }

    fn tasks(ids: &[&str]) -> Call {
        let tasks = ids.iter().map(|&id| Task { id: id.to_owned(), ..Task::default() });
        let answer = ListTasksResponse { tasks: tasks.collect() };
        ("ListTasks", Ok(answer.encode_to_vec()))
    }

    fn removed() -> Call {
        ("RemoveService", Ok(RemoveServiceResponse::default().encode_to_vec()))
    }

    /// Encodes a gRPC response in HTTP.
    fn response(answer: &Result<Vec<u8>, Code>) -> http::Response<Body> {
        match answer {
            Err(code) => Status::new(*code, "no leader").into_http(),
            Ok(message) => {
                let mut frame = vec![0];
                frame.put_u32(u32::try_from(message.len()).expect("small"));
                frame.extend_from_slice(message);
                let ended = http::HeaderMap::from_iter([(
                    http::HeaderName::from_static("grpc-status"),
                    0.into(),
                )]);
                let body = Full::<Bytes>::new(frame.into()).with_trailers(ready(Some(Ok(ended))));
                let mut response = http::Response::new(Body::new(body));
                let grpc = http::HeaderValue::from_static("application/grpc");
                response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
                response
            }
        }
    }

    /// Removes all services of a fake cluster that expects these calls and repeats the last one.
    /// Also returns the number of calls.
    async fn remove_all(calls: Vec<Call>) -> (Result<()>, usize) {
        let folder = tempfile::tempdir().expect("a folder");
        let socket = folder.path().join("swarm.sock");
        let listener = UnixListener::bind(&socket).expect("free");
        let (calls, count) = (Arc::new(calls), Arc::new(AtomicUsize::new(0)));
        let counted = count.clone();
        let swarm = tower::service_fn(move |request: http::Request<_>| {
            let at = counted.fetch_add(1, Relaxed).min(calls.len() - 1);
            let (method, answer) = &calls[at];
            let called = request.uri().path();
            assert!(called.ends_with(method), "{called} instead of {method}");
            let response = response(answer);
            async { Ok::<_, Infallible>(response) }
        });
        let serving = async {
            let (stream, _) = listener.accept().await.expect("a connection");
            let server = auto::Builder::new(TokioExecutor::new());
            let service = TowerToHyperService::new(swarm);
            server.serve_connection(TokioIo::new(stream), service).await.ok();
        };
        let taken_down = async {
            let channel = crate::dev::swarm::connect(vec![socket]).await.expect("it is bound");
            SampleServices::new(channel).remove_all().await
        };
        tokio::select! {
            biased;
            taken_down = taken_down => (taken_down, count.load(Relaxed)),
            () = serving => panic!("the connection was closed"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn services_are_removed_despite_temporary_errors() {
        let is_late = |method| (method, Err(Code::Unavailable));
        let long = "x".repeat(5 << 20);
        for (what, calls) in [
            ("nothing", vec![services(&[]), tasks(&[])]),
            ("a task", vec![services(&["a"]), removed(), tasks(&["t"]), tasks(&[])]),
            (
                "a node that does not lead for a while",
                vec![
                    is_late("ListServices"),
                    services(&["a"]),
                    is_late("RemoveService"),
                    removed(),
                    is_late("ListTasks"),
                    tasks(&[]),
                ],
            ),
            (
                "another client that removes one",
                vec![
                    services(&["a", "b"]),
                    ("RemoveService", Err(Code::NotFound)),
                    removed(),
                    tasks(&[]),
                ],
            ),
            ("large lists", vec![services(&[&long]), removed(), tasks(&[&long]), tasks(&[])]),
        ] {
            let expected = calls.len();
            let (taken_down, calls) = remove_all(calls).await;
            assert_eq!(taken_down.map_err(|error| error.to_string()), Ok(()), "{what}");
            assert_eq!(calls, expected, "{what}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn removal_fails_after_the_timeout() {
        let unavailable = |method| (method, Err(Code::Unavailable));
        for (calls, expected) in [
            (vec![unavailable("ListServices")], "the swarm cannot be taken down: no leader"),
            (
                vec![services(&["a"]), unavailable("RemoveService")],
                "the swarm cannot be taken down: no leader",
            ),
            (
                vec![services(&["a"]), ("RemoveService", Err(Code::Internal))],
                "the swarm cannot be taken down: no leader",
            ),
            (vec![services(&[]), tasks(&["t"])], "some tasks did not end within 30 seconds"),
        ] {
            let (taken_down, _) = remove_all(calls).await;
            assert_eq!(taken_down.map_err(|error| error.to_string()), Err(expected.to_owned()));
        }
    }
}
