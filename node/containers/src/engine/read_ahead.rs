//! Joins the small parts of an answer. The engine sends each line of a log as one part, and waking a reader through all
//! its layers costs more than the line itself.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
};

/// How many parts can wait for the reader, and how many bytes. A larger part waits alone.
const WAITING_PARTS_MAX: usize = 256;
const WAITING_BYTES_MAX: usize = 32 << 10;

struct WaitingPart<E> {
    part: Result<Bytes, E>,
    _room: OwnedSemaphorePermit,
}

/// Reads `parts` in a task of its own, and returns those that have arrived meanwhile as one. No part waits for another.
/// Dropping the result ends that task.
pub(crate) fn read_ahead<E: Send + 'static>(
    parts: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, E>> {
    let (sender, receiver) = mpsc::channel(WAITING_PARTS_MAX);
    let mut task = JoinSet::new();
    task.spawn(queue_parts(parts, sender));

    let batches = stream::unfold((receiver, task), async |(mut receiver, task)| {
        let mut arrived = Vec::new();
        if receiver.recv_many(&mut arrived, WAITING_PARTS_MAX).await > 0 {
            return Some((join_until_error(arrived), (receiver, task)));
        }

        // This passes on a panic, which must not look like the end of the answer.
        task.join_all().await;
        None
    });
    batches.flat_map(stream::iter)
}

async fn queue_parts<E>(
    parts: impl Stream<Item = Result<Bytes, E>>,
    queue: mpsc::Sender<WaitingPart<E>>,
) {
    let free_bytes = Arc::new(Semaphore::new(WAITING_BYTES_MAX));

    let mut parts = pin!(parts);
    while let Some(part) = parts.next().await {
        let bytes = part.as_ref().map_or(0, Bytes::len).min(WAITING_BYTES_MAX);
        let room = free_bytes.clone().acquire_many_owned(bytes.try_into().expect("it is small"));

        let room = room.await.expect("the semaphore is never closed");
        queue.send(WaitingPart { part, _room: room }).await.ok();
    }
}

/// Returns the parts before the first error as one, and then that error.
fn join_until_error<E>(arrived: Vec<WaitingPart<E>>) -> Vec<Result<Bytes, E>> {
    let mut joined = Vec::new();
    for WaitingPart { part, .. } in arrived {
        match part {
            Ok(bytes) => joined.extend_from_slice(&bytes),
            Err(error) => return vec![Ok(joined.into()), Err(error)],
        }
    }
    vec![Ok(joined.into())]
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test]
    async fn parts_before_an_error_arrive_as_one() {
        let parts = stream::iter([Ok("a".into()), Ok("b".into()), Err("cut off")]);

        let received: Vec<_> = read_ahead(parts).collect().await;

        assert_eq!(received, [Ok("ab".into()), Err("cut off")]);
    }

    #[tokio::test]
    async fn long_parts_do_not_pile_up() {
        let long = Bytes::from(vec![0; WAITING_BYTES_MAX]);
        let parts = stream::repeat(Ok::<_, ()>(long.clone())).take(3);

        let received: Vec<_> = read_ahead(parts).collect().await;

        assert_eq!(received, vec![Ok(long); 3]);
    }

    #[tokio::test]
    #[should_panic = "broken"]
    async fn panic_is_not_the_end_of_the_answer() {
        let parts = stream::repeat_with(|| -> Result<Bytes, ()> { panic!("broken") });

        read_ahead(parts).count().await;
    }

    #[tokio::test]
    async fn silent_answer_is_closed_when_its_reader_leaves() {
        let (engine, parts) = mpsc::channel::<Result<Bytes, ()>>(1);
        let mut reader = Box::pin(read_ahead(ReceiverStream::new(parts)));
        engine.send(Ok("a".into())).await.unwrap();
        assert_eq!(reader.next().await, Some(Ok("a".into())));

        drop(reader);

        engine.closed().await;
    }
}
