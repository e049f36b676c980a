//! Runs work that blocks on tokio's pool of threads.

use std::{
    any::Any,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_util::FutureExt;
use tokio::task::{JoinError, JoinHandle};

type UntypedResult = Box<dyn Any + Send>;

/// Starts `work` at once, like tokio's function of this name. That function is compiled again for each closure,
/// together with the whole machinery of a task. This one hands every closure to the same instance.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    let handle = spawn_untyped(Box::new(|| Box::new(work())));
    BlockingTask { handle, result: PhantomData }
}

fn spawn_untyped(work: Box<dyn FnOnce() -> UntypedResult + Send>) -> JoinHandle<UntypedResult> {
    tokio::task::spawn_blocking(work)
}

/// Resolves to the result of the work, or to an error if it has panicked. Dropping it does not stop the work.
pub struct BlockingTask<T> {
    handle: JoinHandle<UntypedResult>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let untyped = ready!(self.handle.poll_unpin(context))?;
        let result = untyped.downcast().expect("the work has returned this type");

        Poll::Ready(Ok(*result))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test]
    async fn result_keeps_its_type() {
        assert_eq!(spawn_blocking(|| "done".to_owned()).await.unwrap(), "done");
    }

    #[tokio::test]
    async fn work_runs_although_nobody_waits_for_it() {
        let (sender, receiver) = mpsc::channel();

        drop(spawn_blocking(move || sender.send(())));

        receiver.recv_timeout(Duration::from_secs(60)).unwrap();
    }

    #[tokio::test]
    async fn panic_is_an_error() {
        let error = spawn_blocking(|| -> u8 { panic!("broken") }).await.unwrap_err();

        assert_eq!(error.into_panic().downcast_ref(), Some(&"broken"));
    }
}
