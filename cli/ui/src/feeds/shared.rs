//! Values that a background task keeps current for as long as pages read them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

/// How long a feed outlasts its last reader.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// How many feeds of one kind run. Another one replaces the one that was read least recently.
const FEEDS_MAX: usize = 40;

pub(super) type Publisher<T> = watch::Sender<Option<Arc<T>>>;

struct Feed<T> {
    value: watch::Receiver<Option<Arc<T>>>,
    read_at: watch::Sender<Instant>,
    _task: JoinSet<()>,
}

/// The feeds of one kind, by the object that they are about.
pub(super) struct FeedSet<T>(Mutex<BTreeMap<String, Feed<T>>>);

impl<T> Default for FeedSet<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> FeedSet<T> {
    /// Returns the newest value, and waits at most `patience` for the first one. Starts the feed if it does not run.
    pub(super) async fn read<F>(
        &self,
        key: &str,
        patience: Duration,
        start: impl FnOnce(Publisher<T>) -> F,
    ) -> Option<Arc<T>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut feeds = self.0.lock().await;
        feeds.retain(|_, feed| !feed.read_at.is_closed());
        if feeds.len() >= FEEDS_MAX && !feeds.contains_key(key) {
            let oldest = feeds.iter().min_by_key(|(_, feed)| *feed.read_at.borrow())?.0.clone();
            feeds.remove(&oldest);
        }
        let feed = feeds.entry(key.to_owned()).or_insert_with(|| {
            let ((publisher, value), (read_at, reads)) =
                (watch::channel(None), watch::channel(Instant::now()));
            let mut task = JoinSet::new();
            task.spawn(while_read(start(publisher).boxed(), reads));
            Feed { value, read_at, _task: task }
        });
        feed.read_at.send_replace(Instant::now());
        let mut value = feed.value.clone();
        drop(feeds);
        timeout(patience, value.wait_for(Option::is_some)).await.ok()?.ok()?.clone()
    }
}

async fn while_read(mut feed: BoxFuture<'static, ()>, mut reads: watch::Receiver<Instant>) {
    loop {
        let deadline = *reads.borrow_and_update() + IDLE_TIMEOUT;
        tokio::select! {
            biased;
            Ok(()) = reads.changed() => {}
            () = sleep_until(deadline) => return,
            () = &mut feed => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn feed_is_shared_until_it_is_idle_or_displaced() {
        let feeds = FeedSet::default();
        let read = async |key: usize, first: u8| {
            let start = |publisher: Publisher<u8>| async move {
                publisher.send_replace(Some(first.into()));
                std::future::pending().await
            };
            *feeds.read(&key.to_string(), IDLE_TIMEOUT, start).await.unwrap()
        };
        assert_eq!([read(0, 1).await, read(0, 2).await], [1, 1]);
        tokio::time::sleep(2 * IDLE_TIMEOUT).await;
        for key in 0..=FEEDS_MAX {
            assert_eq!(read(key, 3).await, 3);
        }
        assert_eq!(read(0, 4).await, 4);
    }
}
