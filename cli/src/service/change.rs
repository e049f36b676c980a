//! The flags of all changes: whether they are applied or planned, and whether to wait for the tasks. Also does that
//! wait, and then reports the service's warnings and routes.

use std::{io::IsTerminal, time::Duration};

use clap::Args;
use protocol::{finding::FindingCode, wire::Version};
use serde_json::json;
use swarm_client::{Client, Error};

use crate::{
    output::{Format, json, workload},
    routes, text, value,
    wait::{self, Wait},
};

/// The flags that say how a change is applied.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct ApplyOptions {
    /// Show the planned changes and placements without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Wait until the services are running or have failed [default: true for `up`, a project's `rollback` and
    /// `stack deploy --compose`; otherwise true only on a terminal]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait: Option<bool>,
    /// The same as --wait=false. `up` and `stack deploy --compose` still wait for dependencies, and `up` waits until its first containers have started
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    detach: Option<bool>,
    /// Show no progress while waiting
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Maximum time to wait, in seconds or with a unit, 0 for no limit; implies --wait [default: 10m]
    #[arg(long, allow_hyphen_values = true, value_parser = value::seconds_or_span)]
    wait_timeout: Option<Duration>,
}

/// The default timeout of a wait: longer than a slow start, and short enough for unattended scripts.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// How long a finished command waits to learn of next runs and canaries. A manager that hangs must not hold it up.
const OUTLOOK_TIMEOUT: Duration = Duration::from_secs(2);

impl ApplyOptions {
    /// Whether to wait, if a flag says so.
    pub(crate) fn wants_wait(self) -> Option<bool> {
        self.wait.or(self.detach.map(|detach| !detach))
    }

    /// Returns these flags as if `--wait` had been given.
    pub(crate) fn waiting(self) -> Self {
        Self { wait: Some(true), ..self }
    }

    /// Returns these flags as if `--wait` had been given, unless a flag such as `--detach` says otherwise.
    pub(crate) fn waiting_by_default(self) -> Self {
        Self { wait: Some(self.wants_wait().unwrap_or(true)), ..self }
    }

    /// Returns these flags as if `--detach` had been given.
    pub(crate) fn detached(self) -> Self {
        Self { wait: Some(false), ..self }
    }

    /// Whether the flags ask to wait, with or without a terminal.
    pub(super) fn must_wait(self) -> bool {
        self.wants_wait().unwrap_or(self.wait_timeout.is_some())
    }

    /// Whether there is something to do although nothing changes: to wait.
    pub(super) fn only_waits(self) -> bool {
        self.must_wait() && !self.dry_run
    }

    /// Returns the timeout of the wait; none if the command does not wait.
    pub(crate) fn wait(self, is_terminal: bool) -> Option<Duration> {
        let waits = self.must_wait() || self.wants_wait().is_none() && is_terminal;
        let limit = match self.wait_timeout {
            Some(Duration::ZERO) => Duration::MAX,
            Some(limit) => limit,
            None => WAIT_MAX,
        };
        waits.then_some(limit)
    }

    /// The same for the outputs of this process.
    pub(crate) fn wait_here(self) -> Option<Duration> {
        // If standard output is a pipe, its reader would be blocked by the wait without seeing progress bars.
        self.wait(std::io::stdout().is_terminal() && std::io::stderr().is_terminal())
    }

    /// Returns the timeout for a command that waits by default, even without a terminal. `None` if a flag such as
    /// `--detach` says not to wait.
    pub(crate) fn wait_unless_detached(self) -> Option<Duration> {
        let as_on_terminal = true;
        self.wait(as_on_terminal)
    }

    /// Prints the ID of a service.
    pub(super) fn print_id(self, id: &str) -> Result<(), Error> {
        match self.format {
            Format::Table | Format::Template(_) => text::print_line(id),
            Format::Json => json::print(&json!({ "id": id })),
        }
    }

    /// Ends a command that has changed a service: waits for its tasks if requested, and then reports its next runs
    /// or canaries, its warnings and its routes. The warnings follow a failed wait too, because they may explain
    /// it. `written` is the spec version that was just written, if any.
    pub(super) async fn await_tasks(
        self,
        client: &mut Client,
        id: &str,
        name: &str,
        written: Option<Version>,
    ) -> Result<(), Error> {
        let mut outcome = Ok(());
        if let Some(limit) = self.wait_here() {
            let written = written.map(|version| version.index);
            let wait = Wait { id, name, written, limit, is_quiet: self.quiet };
            outcome = wait::wait(client, wait).await;
        }

        let mut findings = Vec::new();
        if let Ok(Ok(service)) = tokio::time::timeout(OUTLOOK_TIMEOUT, client.service(id)).await
            && let Some(outlook) = workload::outlook(&service)
        {
            findings.push(FindingCode::Outlook.about(name, outlook));
        }
        for warning in client.service_warnings(id).await {
            findings.push(FindingCode::ServiceProblem.about(name, warning));
        }

        let with_urls = outcome.is_ok();
        findings.extend(routes::findings(&client.http_overview(id).await, with_urls));

        text::findings::print(&findings);
        outcome
    }
}
