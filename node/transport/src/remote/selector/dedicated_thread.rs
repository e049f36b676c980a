//! A thread for work that nothing else in the process may delay.

use std::{io, panic::AssertUnwindSafe, thread};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, LocalBoxFuture, pending},
    stream::FuturesUnordered,
};
use tokio::{
    runtime::Builder,
    sync::{mpsc, oneshot},
    task::LocalSet,
};

/// Queued jobs. Sessions follow one another, and each needs only a few jobs.
const JOBS_MAX: usize = 16;

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A thread with its own tokio runtime. Clones share it; it ends when the last one is dropped.
#[derive(Clone, Debug)]
pub struct DedicatedThread {
    jobs: mpsc::Sender<Job>,
}

impl DedicatedThread {
    /// Starts the thread.
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (jobs, taken) = mpsc::channel(JOBS_MAX);
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            LocalSet::new().block_on(&runtime, work(taken));
        })?;
        Ok(Self { jobs })
    }

    /// Runs a job on the thread. Returns `None` if the job panicked or the thread has ended. Dropping the
    /// future cancels the job.
    pub fn run<T: Send + 'static>(
        &self,
        begin: impl FnOnce() -> LocalBoxFuture<'static, T> + Send + 'static,
    ) -> BoxFuture<'static, Option<T>> {
        let (mut answer, answered) = oneshot::channel();
        let job: Job = Box::new(move || {
            let done = async move {
                tokio::select! {
                    biased;
                    () = answer.closed() => {}
                    done = begin() => drop(answer.send(done)),
                }
            };
            done.boxed_local()
        });
        let jobs = self.jobs.clone();
        Box::pin(async move {
            jobs.send(job).await.ok()?;
            answered.await.ok()
        })
    }
}

async fn work(mut jobs: mpsc::Receiver<Job>) {
    let mut running = FuturesUnordered::new();
    loop {
        let ended = async {
            match running.next().await {
                Some(ended) => ended,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            job = jobs.recv() => match job {
                // A panic ends only its own job, whose caller gets `None`.
                Some(job) => running.push(AssertUnwindSafe(async move { job().await }).catch_unwind()),
                None => break,
            },
            ended = ended => if ended.is_err() {
                tracing::error!("job on dedicated thread panicked");
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn jobs_run_while_the_calling_thread_is_blocked() {
        let dedicated = DedicatedThread::start("test").expect("a thread");
        let (sender, receiver) = std::sync::mpsc::channel();
        let first = dedicated.run(move || {
            async move {
                for turn in 0..3 {
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                    sender.send(turn).ok();
                }
                thread::current().name().map(str::to_owned)
            }
            .boxed_local()
        });
        let second = dedicated.run(|| async { panic!("it fails") }.boxed_local());
        let mut both = Box::pin(futures_util::future::join(first, second));
        assert!(both.as_mut().now_or_never().is_none(), "both are on their way");
        // This thread is blocked here.
        assert_eq!(receiver.iter().take(3).collect::<Vec<_>>(), [0, 1, 2]);
        let (first, second): (_, Option<()>) = both.await;
        assert_eq!((first, second), (Some(Some("test".to_owned())), None));
    }

    #[tokio::test]
    async fn dropped_future_cancels_its_job() {
        let dedicated = DedicatedThread::start("test").expect("a thread");
        let (alive, ended) = oneshot::channel::<()>();
        let endless = dedicated.run(move || {
            async move {
                let _alive = alive;
                pending::<()>().await;
            }
            .boxed_local()
        });
        let mut endless = Box::pin(endless);
        assert!(endless.as_mut().now_or_never().is_none());
        drop(endless);
        ended.await.expect_err("it was dropped");
    }
}
