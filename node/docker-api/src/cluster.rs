//! The gRPC calls of the swarm endpoints, and objects by ID, name or prefix. It also limits the calls and the
//! memory that the lists of one socket may use.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use protocol::{
    grpc::call_path,
    wire::{self, ListClustersRequest, list_clusters_request::Filters},
};
use tokio::time::timeout;
use tonic::{Request, Status, Streaming, client::Grpc};
use tonic_prost::ProstCodec;

use crate::{
    error::{Error, Result, found},
    node::{ClusterMember, GrpcCalls},
    quota::{Quota, QuotaPermit},
};

/// The longest wait for a response. A manager that forwards a call gives up earlier.
const CALL_TIMEOUT: Duration = Duration::from_secs(70);

/// How many lists the clients of one socket may request at once. Further ones wait.
const LIST_CALLS_MAX: usize = 4;

/// The encoded size of the lists that the clients of one socket have yet to read.
const LIST_BYTES_MAX: usize = 256 << 20;

/// Makes a call that has one response.
pub(crate) async fn unary<R: Message + Default + 'static>(
    calls: &GrpcCalls,
    path: String,
    request: impl Message + 'static,
) -> Result<R, Status> {
    let path = path.try_into().expect("the names of methods are paths");
    let mut grpc = Grpc::new(calls.clone()).max_decoding_message_size(usize::MAX);
    call_path(&mut grpc, path, request).await
}

/// Makes a call that has a stream of responses.
pub(crate) async fn streaming<R: Message + Default + 'static>(
    calls: &GrpcCalls,
    path: &'static str,
    request: impl Message + 'static,
) -> Result<Streaming<R>, Status> {
    let path = http::uri::PathAndQuery::from_static(path);
    let mut grpc = Grpc::new(calls.clone()).max_decoding_message_size(usize::MAX);
    Ok(grpc
        .server_streaming(Request::new(request), path, ProstCodec::default())
        .await?
        .into_inner())
}

/// A kind of object of the cluster.
pub(crate) trait StoredObject: Message + Default + Send + 'static {
    /// The name in the methods of the control API.
    const KIND: &'static str;

    fn id(&self) -> &str;
}

macro_rules! stored_objects {
    ($($kind:ident),*) => {$(
        impl StoredObject for wire::$kind {
            const KIND: &'static str = stringify!($kind);

            fn id(&self) -> &str {
                &self.id
            }
        }
    )*};
}

stored_objects!(Cluster, Config, Network, Node, Secret, Service, Task, Volume);

/// Every response that consists of objects: messages and `bytes` have the same encoding.
#[derive(Clone, PartialEq, Message)]
struct EncodedObjects {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    objects: Vec<Bytes>,
}

/// The objects of a list. Each is decoded when it is needed.
pub(crate) struct ObjectList<T> {
    objects: std::vec::IntoIter<Bytes>,
    _memory: QuotaPermit,
    kind: PhantomData<T>,
}

/// The first field of every object.
#[derive(Clone, PartialEq, Message)]
struct EncodedId {
    #[prost(string, tag = "1")]
    id: String,
}

impl<T> ObjectList<T> {
    pub(crate) fn ids(&self) -> Vec<String> {
        let id = |object: &Bytes| EncodedId::decode(&**object).unwrap_or_default().id;
        self.objects.as_slice().iter().map(id).collect()
    }
}

impl<T: StoredObject> Iterator for ObjectList<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        // After a panic, the client gets a response that is cut off, not a list that lacks an object.
        Some(T::decode(self.objects.next()?).expect("a manager encodes valid objects"))
    }
}

/// What the lists of one socket may use. Clones share it.
#[derive(Clone)]
pub(crate) struct ListLimits {
    calls: Quota,
    bytes: Quota,
}

impl Default for ListLimits {
    fn default() -> Self {
        Self { calls: Quota::new(LIST_CALLS_MAX), bytes: Quota::new(LIST_BYTES_MAX) }
    }
}

impl ListLimits {
    /// Returns the limits of another socket, which shares its totals with this socket.
    pub(crate) fn sibling(&self) -> Self {
        Self { calls: self.calls.sibling(), bytes: self.bytes.sibling() }
    }

    /// Waits until another list may be requested.
    pub(crate) async fn turn(&self) -> QuotaPermit {
        self.calls.take().await
    }

    /// Reserves memory for an answer of this size until the permit is dropped. Fails if unread
    /// answers use up the quota.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<QuotaPermit> {
        self.bytes.try_take(bytes).ok_or_else(|| {
            Error::unavailable(
                "the clients of this socket, or of all tasks, have too many unread lists: \
                 try again",
            )
        })
    }
}

/// The control API, or what a viewer gets of it.
#[derive(Clone)]
pub(crate) struct ControlApi {
    pub(crate) member: Arc<ClusterMember>,
    /// Those of the member, for the client of a request.
    pub(crate) calls: GrpcCalls,
    pub(crate) is_viewer: bool,
    pub(crate) limits: ListLimits,
}

impl ControlApi {
    /// Calls a method by its name.
    pub(crate) async fn call<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<R> {
        let service = if self.is_viewer { "swarm.v1.Viewer" } else { "docker.swarmkit.v1.Control" };
        let call = unary(&self.calls, format!("/{service}/{method}"), request);
        let late =
            |_| Status::deadline_exceeded("no answer from the leader: the outcome is unknown");
        Ok(timeout(CALL_TIMEOUT, Box::pin(call)).await.map_err(late)??)
    }

    /// Calls a method whose response is of no interest.
    pub(crate) async fn write(&self, method: &str, request: impl Message + 'static) -> Result<()> {
        self.call(method, request).await
    }

    /// Calls the method for a kind that returns one object: `Get` calls `GetTask` for a task.
    pub(crate) async fn one<T: StoredObject>(
        &self,
        verb: &str,
        request: impl Message + 'static,
    ) -> Result<T> {
        let mut answer: EncodedObjects = self.call(&format!("{verb}{}", T::KIND), request).await?;
        let object = T::decode(answer.objects.pop().unwrap_or_default());
        Ok(object.map_err(|error| Status::internal(error.to_string()))?)
    }

    pub(crate) async fn list<T: StoredObject>(
        &self,
        request: impl Message + 'static,
    ) -> Result<ObjectList<T>> {
        let _turn = self.limits.turn().await;
        let EncodedObjects { objects } = self.call(&format!("List{}s", T::KIND), request).await?;
        let memory = self.limits.reserve(objects.iter().map(Bytes::len).sum())?;
        Ok(ObjectList { objects: objects.into_iter(), _memory: memory, kind: PhantomData })
    }

    /// Lists objects by the filters that have the same field numbers for all kinds: names and prefixes of IDs.
    pub(crate) async fn list_by<T: StoredObject>(&self, filters: Filters) -> Result<ObjectList<T>> {
        self.list(ListClustersRequest { filters: Some(filters) }).await
    }

    pub(crate) async fn cluster(&self) -> Result<wire::Cluster> {
        let cluster = self.list_by(Filters::default()).await?.next();
        cluster.ok_or_else(|| Error::unavailable("the cluster is not created yet: try again"))
    }

    /// Finds an object by its ID, else by its name, else by a prefix of its ID.
    pub(crate) async fn find<T: StoredObject>(&self, text: &str) -> Result<T> {
        let missing = || Error::not_found(format!("{} {text} not found", T::KIND.to_lowercase()));
        if text.is_empty() {
            return Err(missing());
        }
        let id = text.to_owned();
        // The ID is the first field of all other requests.
        let by_id = match T::KIND {
            "Network" => {
                self.one("Get", wire::GetNetworkRequest { network_id: id, ..Default::default() })
                    .await
            }
            _ => self.one("Get", wire::GetTaskRequest { task_id: id }).await,
        };
        if let Some(object) = found(by_id)? {
            return Ok(object);
        }
        let by_name = Filters { names: vec![text.to_owned()], ..Filters::default() };
        let by_prefix = Filters { id_prefixes: vec![text.to_owned()], ..Filters::default() };
        for filters in [by_name, by_prefix] {
            let mut list = self.list_by(filters).await?;
            match (list.next(), list.objects.len() + 1) {
                (None, _) => {}
                (Some(object), 1) => return Ok(object),
                (Some(_), count) => {
                    let kind = T::KIND.to_lowercase();
                    let text = format!("{kind} {text} is ambiguous ({count} matches found)");
                    return Err(Error::invalid(text));
                }
            }
        }
        Err(missing())
    }

    /// Returns the ID of the object that [`Self::find`] finds.
    pub(crate) async fn id_of<T: StoredObject>(&self, text: &str) -> Result<String> {
        Ok(self.find::<T>(text).await?.id().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_above_the_limit_can_be_read_alone() {
        let limits = ListLimits::default();
        let large = limits.reserve(2 * LIST_BYTES_MAX).unwrap();
        assert!(limits.reserve(1).is_err());
        drop(large);
        assert!(limits.reserve(1).is_ok());
    }
}
