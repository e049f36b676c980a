//! The client's side of a unary call.

use prost::Message;
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{Grpc, GrpcService},
    codegen::{Body as HttpBody, StdError, http::uri::PathAndQuery},
};

use super::{
    codec::UntypedCodec,
    messages::{Decode, Encode, Encoded, Outgoing, undecodable},
};

/// Makes a unary call of a generated client.
pub(crate) async fn call<T, Answer: Decode>(
    client: &mut Grpc<T>,
    request: Request<impl Encode>,
    path: PathAndQuery,
    codec: UntypedCodec,
) -> Result<Response<Answer>, Status>
where
    T: GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>,
{
    let request = request.map(|message| Box::new(message) as Outgoing);

    // The box keeps tonic's large future out of the futures of all callers.
    let response = Box::pin(client.unary(request, path, codec)).await?;

    let (metadata, Encoded(bytes), extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, Answer::decode_from(bytes)?, extensions))
}

/// Calls the unary method at a path such as `/docker.swarmkit.v1.Control/ListTasks`. Unlike a generated client, it
/// accepts any types that have the encoding of the request and the response. The client must be ready.
pub async fn call_path<T, Answer: Message + Default>(
    client: &mut Grpc<T>,
    path: PathAndQuery,
    request: impl Message,
) -> Result<Answer, Status>
where
    T: GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>,
{
    let request = Request::new(Encoded(request.encode_to_vec().into()));

    let response = call(client, request, path, UntypedCodec::default()).await?;

    let Encoded(bytes) = response.into_inner();
    Answer::decode(bytes).map_err(undecodable)
}
