//! Requests that the engine executes even if their operation is cancelled, such as those to create or
//! start a container. The next operation must wait for their end.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use bollard::{Docker, errors::Error};
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, Shared},
};

use crate::engine::{Engine, EngineError};

/// How long the engine may take to create or start a container, or to create a volume.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// A request whose result several operations can wait for.
type SharedRequest = Shared<LocalBoxFuture<'static, Result<(), EngineError>>>;

/// The last request of a task if its operation was cancelled, and whether it was sent.
#[derive(Default)]
pub(crate) struct UnfinishedRequest(RefCell<Option<(SharedRequest, Rc<Cell<bool>>)>>);

impl UnfinishedRequest {
    /// Sends a request, and remembers it until it has an answer.
    pub(crate) async fn send<F>(
        &self,
        engine: &Rc<Engine>,
        request: impl FnOnce(Docker) -> F + 'static,
    ) -> Result<(), EngineError>
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        let (engine, is_sent) = (engine.clone(), Rc::new(Cell::new(false)));
        let sent = is_sent.clone();
        let answer = async move {
            let send = |docker| {
                sent.set(true);
                request(docker)
            };
            engine.call(CHANGE_TIMEOUT, send).await
        };
        let answer = answer.boxed_local().shared();
        *self.0.borrow_mut() = Some((answer.clone(), is_sent));
        let answer = answer.await;
        self.0.take();
        answer
    }

    /// Waits for the end of the request, if there is one.
    pub(crate) async fn finish(&self) {
        let unfinished = self.0.borrow().clone();
        if let Some((answer, is_sent)) = unfinished {
            // The next look shows the result. A request that still waits for its turn is dropped.
            if is_sent.get() {
                answer.await.ok();
            }
            self.0.take();
        }
    }
}
