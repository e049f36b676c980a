//! `swarmd`: parses the command line, runs the node, and prints the reason of a failure in one line. It also stops
//! the processes of tasks when the machine shuts down.

use std::{
    future::pending,
    io::{self, IsTerminal, Write},
    pin::pin,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use futures_util::future::select_all;
use mimalloc::MiMalloc;
use node::{
    arguments::{self, Arguments, Command},
    bench, check,
    configuration::{Configuration, LogFormat},
    daemon::Rejected,
    dev::{self, sample},
    executor::{
        ProcessExecutor,
        docker::{mark_shutdown, pause::thawer, socket_keeper},
    },
    join::arguments::without_tokens,
    lifecycle, recovery, shim,
    state_directory::{CONTAINERS, TASKS},
    variables,
};
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
    time::sleep,
};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, fmt, layer::SubscriberExt, util::SubscriberInitExt};

/// The C library's allocator returns little freed memory to the system: a manager would always need
/// as much as for its largest cluster so far. mimalloc is built without transparent huge pages,
/// which would add 2 MiB to each thread.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Signals that stop the daemon.
const ENDS_BY: [SignalKind; 2] = [SignalKind::interrupt(), SignalKind::terminate()];

/// Signals that stop a temporary cluster. It also stops when its terminal is closed.
const DEV_ENDS_BY: [SignalKind; 3] =
    [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];

/// Exit code of a node that its cluster rejects. A restart without a change does not help.
const REJECTED: u8 = 78;

/// Signals within this time count as one request.
const SIGNAL_DEBOUNCE_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the shim or another auxiliary process if the process name asks for one, and otherwise the
/// command line.
fn main() -> ExitCode {
    // The shim starts before any file is opened and any thread is started.
    if shim::requested() {
        shim::main();
    }
    if network::resolver::requested() {
        network::resolver::main();
    }
    if node_proxy::requested() {
        node_proxy::main();
    }
    if socket_keeper::requested() {
        socket_keeper::main();
    }
    if thawer::requested() {
        thawer::main();
    }
    if node_restic::relay::requested() {
        node_restic::relay::main();
    }

    let outcome = match Arguments::of_process() {
        Ok(arguments) => run(arguments),
        Err(help) if !help.use_stderr() => {
            help.print().ok();
            return ExitCode::SUCCESS;
        }
        Err(error) => Err(anyhow!("{}", wrong_usage(&error))),
    };

    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The error is printed at every log level. A closed standard error is ignored.
            writeln!(io::stderr(), "Error: {}", without_tokens(&format!("{error:#}"))).ok();
            let is_rejected = error.chain().any(|cause| cause.is::<Rejected>());
            if is_rejected { ExitCode::from(REJECTED) } else { ExitCode::FAILURE }
        }
    }
}

/// Returns the error text without clap's prefix.
fn wrong_usage(error: &clap::Error) -> String {
    let text = error.to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
    match &*variables::names().join(", ") {
        "" => text.to_owned(),
        names => format!("{text}\nThese variables also set flags: {names}"),
    }
}

/// Sets up the log and the runtime, and runs the subcommand. Without a subcommand, it runs the node.
fn run(Arguments { configuration, command }: Arguments) -> Result<()> {
    if configuration.version {
        writeln!(io::stdout(), "swarmd {}", env!("SWARM_VERSION")).ok();
        return Ok(());
    }

    begin_log(&configuration);
    for variable in variables::unknown(&arguments::command()) {
        tracing::warn!(variable, "unknown environment variable ignored");
    }

    let runtime = Builder::new_multi_thread().enable_all().thread_name("pool").build()?;
    let ended = runtime.block_on(async {
        match command {
            Some(Command::Dev(options)) => {
                let (asked, at_once) = (asked_to_end(&DEV_ENDS_BY)?, asked_again(&DEV_ENDS_BY)?);
                dev::run(configuration, options, asked, at_once).await
            }
            Some(Command::Bench(options)) => bench::run(*options, asked_to_end(&ENDS_BY)?).await,
            Some(Command::Restore(options)) => recovery::restore(options, &configuration).await,
            Some(Command::Inspect(options)) => recovery::inspect(options).await,
            Some(Command::Repair(options)) => recovery::repair(options, &configuration).await,
            Some(Command::Check(configuration)) => check::run(&configuration).await,
            Some(Command::StopProcesses) => stop_processes(&configuration).await,
            Some(Command::Completion { shell }) => arguments::print_completion(shell),
            Some(Command::Man { directory }) => arguments::write_manual(&directory),
            Some(Command::SampleHttp(options)) => {
                sample::serve(options, asked_to_end(&ENDS_BY)?).await
            }
            Some(Command::DevNode) => {
                let (asked, mut parent_exited) =
                    (asked_to_end(&ENDS_BY)?, pin!(dev::wait_for_parent()));
                let asked = async move {
                    tokio::select! {
                        biased;
                        () = asked => {}
                        () = &mut parent_exited => {}
                    }
                };
                run_node(&configuration, asked).await
            }
            None => {
                let asked = asked_to_end(&ENDS_BY)?;
                let asked = async {
                    asked.await;
                    tracing::info!("shutting down, tasks keep running");
                };
                run_node(&configuration, asked).await
            }
        }
    });

    // Does not wait for blocked threads: the timeouts for stopping have elapsed.
    runtime.shutdown_background();
    ended
}

/// Prepares a node whose daemon has stopped for a shutdown of the machine. Each process is stopped
/// with its own signal and grace period. The engine stops the containers, so only the time is
/// recorded, from which the next daemon knows that they did not end by themselves.
async fn stop_processes(configuration: &Configuration) -> Result<()> {
    mark_shutdown(&configuration.state_dir.join(CONTAINERS));

    let config = node::executor::Config::new(configuration.state_dir.join(TASKS));
    Ok(ProcessExecutor::new(config).interrupt_all().await?)
}

fn begin_log(configuration: &Configuration) {
    // Libraries log every frame of every connection. Errors of a connection are logged where it is used.
    let of_libraries = configuration.log_level.min(LevelFilter::WARN);
    let ours = ["actors", "network", "node", "protocol", "swarmd"];
    let levels = Targets::new()
        .with_default(of_libraries)
        .with_targets(ours.map(|name| (name, configuration.log_level)));
    let lines = fmt::layer()
        .with_writer(dev::stderr)
        // With `true` it panics if the log cannot be written, for example after the terminal was closed.
        .log_internal_errors(false);
    let log = tracing_subscriber::registry().with(levels);
    match configuration.log_format {
        LogFormat::Text => log.with(lines.with_ansi(io::stderr().is_terminal())).init(),
        LogFormat::Json => log.with(lines.json()).init(),
    }
}

async fn run_node(
    configuration: &Configuration,
    asked: impl Future<Output = ()> + Send,
) -> Result<()> {
    // If SIGCHLD stayed ignored as inherited, the kernel would discard the exit codes of children.
    drop(signal(SignalKind::child()).context("signals cannot be received")?);
    lifecycle::run(configuration, asked).await
}

/// Returns a future that resolves at the first of these signals after this call.
fn asked_to_end(by: &[SignalKind]) -> Result<impl Future<Output = ()> + Send + use<>> {
    let signals: io::Result<Vec<_>> = by.iter().map(|kind| signal(*kind)).collect();
    let mut signals = signals.context("signals cannot be received")?;
    Ok(async move {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}

/// Resolves at the second request to stop. Programs that forward signals may send the same one
/// twice, which counts as one request.
fn asked_again(by: &'static [SignalKind]) -> Result<impl Future<Output = ()> + Send> {
    let asked = asked_to_end(by)?;
    Ok(async move {
        asked.await;
        sleep(SIGNAL_DEBOUNCE_TIMEOUT).await;
        match asked_to_end(by) {
            Ok(again) => again.await,
            Err(_) => pending().await,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::{hint::black_box, thread, time::Duration};

    use procfs::process::Process;

    fn used_mib() -> u64 {
        let status = Process::myself().and_then(|process| process.status());
        let status = status.expect("a status");
        (status.vmrss.expect("resident memory") + status.vmswap.unwrap_or(0)) >> 10
    }

    /// Like a cluster that is emptied: many small objects are freed, and a newer one stays.
    #[test]
    fn freed_memory_returns_to_the_system() {
        let allocate = |count| black_box(Vec::from_iter((0..count).map(|_| vec![1_u8; 1 << 10])));
        let idle = used_mib();
        let mut objects = allocate(400 << 10);
        assert!(used_mib() > idle + 350, "{} MiB, {idle} at first", used_mib());
        let newest = objects.pop();
        drop(objects);
        // The allocator returns memory after a delay, and only while it is in use.
        let has_returned = (0..600).any(|_| {
            thread::sleep(Duration::from_millis(100));
            allocate(1 << 10);
            used_mib() < idle + 100
        });
        assert!(has_returned, "{} MiB, {idle} at first", used_mib());
        drop(black_box(newest));
    }
}
