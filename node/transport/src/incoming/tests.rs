//! Many handshakes at the same time.

use std::{
    future::pending,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use tokio::io::{AsyncWriteExt, duplex};

use super::*;

/// A listener to which a given number of clients connects.
struct Crowd {
    coming: AtomicUsize,
    begun: Arc<AtomicUsize>,
    /// How many handshakes must have begun before one of them completes.
    meet: usize,
}

impl Crowd {
    fn of(coming: usize, meet: usize) -> (Self, Arc<AtomicUsize>) {
        let begun = Arc::new(AtomicUsize::new(0));
        (Self { coming: coming.into(), begun: begun.clone(), meet }, begun)
    }
}

impl Acceptor for Crowd {
    type Stream = ();
    type Info = ();

    const NAME: &'static str = "test";

    async fn accept(&self) -> io::Result<()> {
        let less = |coming: usize| coming.checked_sub(1);
        let came = self.coming.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        if came.is_err() {
            pending::<()>().await;
        }
        Ok(())
    }

    fn handshake(
        &self,
        (): (),
        permit: OwnedSemaphorePermit,
    ) -> BoxFuture<'static, io::Result<ServerConnection<()>>> {
        let (begun, meet) = (self.begun.clone(), self.meet);
        Box::pin(async move {
            begun.fetch_add(1, Ordering::Relaxed);
            if meet == usize::MAX {
                pending::<()>().await;
            }
            // Like a real handshake, this occupies its thread.
            for _ in 0..300 {
                if begun.load(Ordering::Relaxed) >= meet {
                    let (mut client, stream) = duplex(64);
                    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
                    return ServerConnection::begin(stream, (), permit).await;
                }
                thread::sleep(Duration::from_millis(10));
            }
            Err(io::ErrorKind::TimedOut.into())
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handshakes_run_in_parallel() {
    let (crowd, _) = Crowd::of(2, 2);
    let mut accepting = IncomingConnections::new(crowd, 8);
    let both = async { (accepting.next().await, accepting.next().await) };
    assert!(timeout(HANDSHAKE_TIMEOUT, both).await.is_ok(), "they begin beside each other");
}

#[tokio::test(start_paused = true)]
async fn number_of_concurrent_handshakes_is_limited() {
    let (crowd, begun) = Crowd::of(2 * HANDSHAKES_MAX, usize::MAX);
    let mut accepting = IncomingConnections::new(crowd, 3 * HANDSHAKES_MAX);
    assert!(timeout(HANDSHAKE_TIMEOUT / 2, accepting.next()).await.is_err(), "none comes through");
    assert_eq!(begun.load(Ordering::Relaxed), HANDSHAKES_MAX);
}
