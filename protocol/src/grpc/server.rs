//! The server's side of a unary call.

use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Body as HttpBody, BoxFuture, StdError, http},
    server::{Grpc, UnaryService},
};

use super::{
    codec::UntypedCodec,
    messages::{Decode, Encode, Encoded, Outgoing},
};

type UntypedAnswer = BoxFuture<Response<Outgoing>, Status>;

/// A unary method that decodes its request by itself.
struct UntypedMethod(Box<dyn FnMut(Request<Encoded>) -> Result<UntypedAnswer, Status> + Send>);

impl UnaryService<Encoded> for UntypedMethod {
    type Response = Outgoing;
    type Future = UntypedAnswer;

    fn call(&mut self, request: Request<Encoded>) -> UntypedAnswer {
        match self.0(request) {
            Ok(answer) => answer,
            Err(undecodable) => Box::pin(async { Err(undecodable) }),
        }
    }
}

/// Answers a unary call to a generated server.
pub(crate) fn answer<Method, Question, B>(
    server: &mut Grpc<UntypedCodec>,
    mut method: Method,
    request: http::Request<B>,
) -> impl Future<Output = http::Response<Body>>
where
    Method: UnaryService<Question, Response: Encode, Future: Send + 'static> + Send + 'static,
    Question: Decode,
    B: HttpBody<Error: Into<StdError> + Send> + Send + 'static,
{
    let untyped = UntypedMethod(Box::new(move |request| {
        let (metadata, extensions, Encoded(bytes)) = request.into_parts();
        let question = Question::decode_from(bytes)?;

        let answer = method.call(Request::from_parts(metadata, extensions, question));
        Ok(Box::pin(without_type(answer)))
    }));

    server.unary(untyped, request)
}

async fn without_type(
    answer: impl Future<Output = Result<Response<impl Encode>, Status>>,
) -> Result<Response<Outgoing>, Status> {
    let response = answer.await?;
    Ok(response.map(|message| Box::new(message) as Outgoing))
}
