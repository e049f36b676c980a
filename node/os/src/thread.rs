//! Threads for actors. Each has its own runtime and supervision tree.

use std::{io, thread, time::Duration};

use actors_runtime::supervision::Tree;
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    task::LocalSet,
    time::timeout,
};

/// A thread with a supervision tree. Dropping it stops the actors; [`stop`] also waits for them.
///
/// [`stop`]: ActorThread::stop
pub struct ActorThread {
    stop: oneshot::Sender<()>,
    thread: thread::JoinHandle<()>,
}

impl ActorThread {
    /// Starts a thread and calls `start_tree` on it. Returns the second part of its result.
    pub async fn start<T: Send + 'static>(
        name: &str,
        start_tree: impl AsyncFnOnce() -> (Tree, T) + Send + 'static,
    ) -> io::Result<(Self, T)> {
        Self::start_with(name, start_tree, drop).await
    }

    /// Like [`ActorThread::start`], but the end of the thread does not wait for its blocking calls. A
    /// name lookup cannot be cancelled.
    pub async fn start_detaching<T: Send + 'static>(
        name: &str,
        start_tree: impl AsyncFnOnce() -> (Tree, T) + Send + 'static,
    ) -> io::Result<(Self, T)> {
        Self::start_with(name, start_tree, Runtime::shutdown_background).await
    }

    async fn start_with<T: Send + 'static>(
        name: &str,
        start_tree: impl AsyncFnOnce() -> (Tree, T) + Send + 'static,
        shut_down: fn(Runtime),
    ) -> io::Result<(Self, T)> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let (sender, output) = oneshot::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            run_tree(&runtime, start_tree, sender, stopped);
            shut_down(runtime);
        })?;
        let output = output.await.map_err(|_| io::Error::other("an actor thread ended at once"))?;
        Ok((Self { stop, thread }, output))
    }

    /// Stops the actors in reverse order of their start, and waits until the thread has ended.
    pub async fn stop(self) {
        let Self { stop, thread } = self;
        // The thread may have ended already.
        stop.send(()).ok();
        let joined = tokio::task::spawn_blocking(move || thread.join()).await;
        if !matches!(joined, Ok(Ok(()))) {
            tracing::error!("actor thread panicked");
        }
    }
}

/// Stops threads in reverse order of their start. Returns whether all have ended `within` this
/// time: a thread that waits for a blocked disk must not keep the process running.
pub async fn stop_all(threads: Vec<ActorThread>, within: Duration) -> bool {
    let stopped = async {
        for thread in threads.into_iter().rev() {
            thread.stop().await;
        }
    };
    timeout(within, stopped).await.is_ok()
}

fn run_tree<T>(
    runtime: &Runtime,
    start_tree: impl AsyncFnOnce() -> (Tree, T),
    sender: oneshot::Sender<T>,
    stopped: oneshot::Receiver<()>,
) {
    LocalSet::new().block_on(runtime, async {
        let (tree, output) = start_tree().await;
        sender.send(output).ok();
        stopped.await.ok();
        tree.stop().await;
    });
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use actors_runtime::supervision::{ActorRegistry, RestartBudget};

    use super::*;

    /// Starts an actor thread. With `blocked`, the thread hangs until that channel gets a message.
    async fn thread(blocked: Option<mpsc::Receiver<()>>) -> ActorThread {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(1) };
        let (begun, has_begun) = oneshot::channel();

        let started = ActorThread::start("test", async move || {
            if let Some(blocked) = blocked {
                #[expect(clippy::disallowed_methods, reason = "it simulates a blocked disk")]
                tokio::task::spawn_local(async move {
                    begun.send(()).ok();
                    blocked.recv().ok()
                });
            }
            (Tree::root("test", budget, ActorRegistry::default(), |_| {}), ())
        });
        let (thread, ()) = started.await.expect("it starts");

        // Waits for the blocking task, because a thread that is stopped earlier would never block.
        // Without `blocked`, the sender is dropped, which ends the wait.
        has_begun.await.ok();
        thread
    }

    #[tokio::test]
    async fn stop_all_returns_although_a_thread_is_blocked() {
        let long = Duration::from_secs(60);
        assert!(stop_all(vec![thread(None).await, thread(None).await], long).await);
        let (release, blocked) = mpsc::channel();
        let hangs = thread(Some(blocked)).await;
        assert!(!stop_all(vec![hangs, thread(None).await], Duration::from_millis(50)).await);
        release.send(()).expect("it still waits");
    }
}
