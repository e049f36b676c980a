//! Runs whose client is present, lost or absent, around a program that echoes its input.

use futures_util::{FutureExt, StreamExt, future::join, stream};
use protocol::swarm::{ExecOutput, TerminalSize, exec_output::Output};
use tokio::{sync::mpsc, time::Instant};

use super::{
    relay::{CLIENT_TIMEOUT, END_KEYS},
    *,
};
use crate::agent::traits::{ExecControl, StreamCopy};

const PIPED: RunStreams = RunStreams { input: true, terminal: false };

/// More parts of input than all channels hold.
const PARTS: usize = 100;

/// A program that echoes its input, and succeeds at the end of it.
#[derive(Default)]
struct Echo {
    has_ended: watch::Sender<bool>,
    has_read_end: Rc<Cell<bool>>,
}

fn done() -> RunOperation {
    Box::pin(ready(Ok(())))
}

impl Controller for Echo {
    fn update(&self, _: &wire::Task) -> RunOperation {
        done()
    }

    fn prepare(&self) -> RunOperation {
        done()
    }

    fn start(&self) -> RunOperation {
        done()
    }

    fn wait(&self) -> RunOperation {
        let mut has_ended = self.has_ended.subscribe();
        Box::pin(async move {
            has_ended.wait_for(|has_ended| *has_ended).await.unwrap();
            Ok(())
        })
    }

    fn shutdown(&self) -> RunOperation {
        done()
    }

    fn kill(&self) -> RunOperation {
        self.has_ended.send_replace(true);
        done()
    }

    fn remove(&self) -> RunOperation {
        done()
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        None
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        None
    }

    fn attach(
        &self,
        _: Option<TerminalSize>,
        mut streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<StreamCopy, ExecutorError>> {
        let has_ended = self.has_ended.clone();
        let has_read_end = self.has_read_end.clone();
        let mut end = self.has_ended.subscribe();
        let echo = async move {
            while let Some(part) = streams.stdin.next().await.filter(|part| part != END_KEYS) {
                streams.output.send(Output::Stdout(part).into()).await.unwrap();
            }
            has_read_end.set(true);
            has_ended.send_replace(true);
        };
        let copy = async move {
            tokio::select! {
                biased;
                () = echo => {}
                _ = end.wait_for(|has_ended| *has_ended) => {}
            }
            Ok(())
        };
        Box::pin(ready(Ok(copy.boxed_local())))
    }
}

/// The ends of a session that a client holds.
struct TestClient {
    controls: mpsc::Sender<ExecControl>,
    outputs: mpsc::Receiver<ExecOutput>,
    result: LocalBoxFuture<'static, Result<i32, ExecutorError>>,
}

fn attach(run: &AttachedRun, sends_end: bool) -> TestClient {
    let parts = stream::repeat("part".into()).take(PARTS);
    let stdin =
        if sends_end { parts.boxed_local() } else { parts.chain(stream::pending()).boxed_local() };
    let (control, controls) = mpsc::channel(1);
    let (output, outputs) = mpsc::channel(1);

    let start = ExecStart { attach: true, ..Default::default() };
    let result = run.exec(start, ExecStreams { stdin, controls, output });
    TestClient { controls: control, outputs, result }
}

fn echo(streams: RunStreams) -> (AttachedRun, LocalBoxFuture<'static, ()>) {
    AttachedRun::wrap(Rc::new(Echo::default()), streams)
}

/// Starts a run, and returns the result of its task.
async fn finish(
    run: &AttachedRun,
    relay: LocalBoxFuture<'static, ()>,
) -> Result<(), ExecutorError> {
    let task = async {
        run.start().await?;
        run.wait().await
    };
    let (result, ()) = join(task, relay).await;
    result
}

/// Drops a client, or a part of it, after the start of its run.
async fn lose_later<T>(client: T) {
    tokio::time::sleep(CLIENT_TIMEOUT).await;
    drop(client);
}

#[tokio::test(start_paused = true)]
async fn run_with_input_does_not_start_for_a_client_that_has_left() {
    let (run, relay) = echo(PIPED);
    drop(attach(&run, false));

    assert!(finish(&run, relay).await.unwrap_err().to_string().contains("did not connect"));
}

#[tokio::test(start_paused = true)]
async fn slow_client_gets_all_output() {
    let (run, relay) = echo(PIPED);
    let mut client = attach(&run, true);
    let outputs = stream::poll_fn(|context| client.outputs.poll_recv(context));
    let read = outputs.then(|_| tokio::time::sleep(CLIENT_TIMEOUT)).count();

    assert_eq!(join(finish(&run, relay), read).await, (Ok(()), PARTS));
    assert_eq!(client.result.await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn unread_output_of_a_lost_client_does_not_block_the_run() {
    let (run, relay) = echo(PIPED);
    let client = attach(&run, true);

    assert_eq!(join(finish(&run, relay), lose_later(client.controls)).await.0, Ok(()));
    assert!(client.result.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn input_that_is_cut_off_has_no_end_and_kills_the_task() {
    let program = Rc::new(Echo::default());
    let (run, relay) = AttachedRun::wrap(program.clone(), PIPED);
    let (result, ()) = join(finish(&run, relay), lose_later(attach(&run, false))).await;

    assert!(result.unwrap_err().to_string().contains("was cut off"));
    assert!(!program.has_read_end.get());
}

#[tokio::test(start_paused = true)]
async fn input_from_an_earlier_daemon_fails_the_task() {
    let ended = Echo { has_ended: watch::Sender::new(true), ..Echo::default() };
    let (run, _relay) = AttachedRun::wrap(Rc::new(ended), PIPED);

    assert!(run.wait().await.unwrap_err().to_string().contains("may be cut off"));
}

#[tokio::test(start_paused = true)]
async fn terminal_of_a_lost_client_ends_its_input() {
    let (run, relay) = echo(RunStreams { input: true, terminal: true });
    drop(attach(&run, false));

    assert_eq!(finish(&run, relay).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn run_starts_without_a_late_client_and_refuses_it() {
    let (run, relay) = echo(RunStreams::default());
    let began = Instant::now();

    assert_eq!(finish(&run, relay).await, Ok(()));
    assert_eq!(began.elapsed(), CLIENT_TIMEOUT);
    assert!(attach(&run, true).result.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn run_with_input_does_not_start_without_its_client() {
    let (run, relay) = echo(PIPED);
    let (started, ()) = join(run.start(), relay).await;

    assert!(started.unwrap_err().to_string().contains("did not connect"));
}
