//! Calls that functions of other files answer.

/// Generates service methods that call a function with the service and the request. They have the
/// form that the attribute on the `impl` gives to an `async fn`, because that attribute does not
/// expand macros.
macro_rules! delegated_calls {
    ($($method:ident($request:ident) -> $response:ident = $function:path;)*) => {$(
        fn $method<'call, 'future>(
            &'call self,
            request: tonic::Request<protocol::wire::$request>,
        ) -> futures_util::future::BoxFuture<
            'future,
            Result<tonic::Response<protocol::wire::$response>, tonic::Status>,
        >
        where
            'call: 'future,
            Self: 'future,
        {
            let control = self.seen_by(&request);
            Box::pin(async move { $function(&control, request.into_inner()).await })
        }
    )*};
}

pub(super) use delegated_calls;
