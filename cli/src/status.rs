//! `cluster status`: what needs attention, with an exit code for cron.

use clap::Args;
use prost_types::Timestamp;
use protocol::swarm::ClusterSummary;
use serde::Serialize;
use serde_json::json;
use swarm_client::{
    Client, Error,
    attention::{self, Problem, Subject},
    convergence::{POLL_TIMEOUT, within},
    health::Severity,
    human, time,
};

use crate::{
    output::{Format, json},
    text::{
        self,
        table::{Layout, Table},
    },
};

/// The flags of `cluster status`.
#[derive(Args)]
pub(crate) struct StatusArguments {
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
    /// Print nothing if nothing needs attention
    #[arg(short, long)]
    quiet: bool,
}

/// One problem, as the table and the JSON have it.
#[derive(Serialize)]
struct StatusRow<'s> {
    kind: &'static str,
    name: &'s str,
    severity: &'static str,
    condition: &'static str,
    reason: String,
}

/// Prints the problems of the cluster, and fails if there are any. With a `project`, other services are left out.
pub(crate) async fn run(
    mut client: Client,
    arguments: StatusArguments,
    project: Option<&str>,
) -> Result<(), Error> {
    let mut summary = within(POLL_TIMEOUT, client.cluster_summary(&[])).await?;

    if let Some(project) = project {
        summary.services.retain(|service| service.stack == project);
        if summary.services.is_empty() {
            return Err(Error::Failed(format!(
                "the project {project} is not deployed: run `swarmctl up`, or see `swarmctl cluster status`"
            )));
        }
    }

    let mut rows = Vec::from_iter(missing_leader(&summary));
    rows.extend(attention::problems(&summary).into_iter().map(|problem| row(problem, &summary)));
    rows.extend(overdue_backup(&summary));

    if !rows.is_empty() || !arguments.quiet {
        print(&rows, arguments.format)?;
    }
    match rows.len() {
        0 => Ok(()),
        1 => Err(Error::Failed("1 problem needs attention".to_owned())),
        count => Err(Error::Failed(format!("{count} problems need attention"))),
    }
}

fn missing_leader(summary: &ClusterSummary) -> Option<StatusRow<'_>> {
    let mut members = summary.raft.iter().flat_map(|raft| &raft.members);

    members.all(|member| !member.is_leader).then(|| StatusRow {
        kind: "cluster",
        name: "default",
        severity: Severity::Bad.name(),
        condition: "no leader",
        reason: "start the managers that are down; this list may be outdated".to_owned(),
    })
}

fn overdue_backup(summary: &ClusterSummary) -> Option<StatusRow<'_>> {
    let now = time::now();
    let due = Timestamp { seconds: summary.backup_due_at, nanos: 0 };

    (due.seconds != 0 && due.seconds < now.seconds).then(|| StatusRow {
        kind: "cluster",
        name: "default",
        severity: Severity::Bad.name(),
        condition: "backup overdue",
        reason: format!(
            "a complete backup was due {}; read `journalctl -u swarm-backup` where it runs",
            human::relative(&due, &now)
        ),
    })
}

fn row<'s>(problem: Problem<'s>, summary: &'s ClusterSummary) -> StatusRow<'s> {
    let mut clauses = Vec::new();

    let (kind, name) = match problem.subject {
        Subject::Manager(member) => {
            let node = summary.nodes.iter().find(|node| node.id == member.node_id);
            ("manager", node.map_or(&member.node_id, |node| &node.name))
        }
        Subject::Service(service) if service.is_job => ("service", &service.name),
        Subject::Service(service) => {
            clauses.push(format!("{} of {} tasks run", service.running, service.desired));
            ("service", &service.name)
        }
        Subject::Node(node) => ("node", &node.name),
        Subject::Network(network) => ("network", &network.name),
    };
    if !problem.reason.is_empty() {
        clauses.push(problem.reason);
    }

    StatusRow {
        kind,
        name,
        severity: problem.severity.name(),
        condition: problem.label,
        reason: clauses.join("; "),
    }
}

fn print(rows: &[StatusRow<'_>], format: Format) -> Result<(), Error> {
    if format == Format::Json {
        return json::print(&json!({ "problems": rows }));
    }
    if rows.is_empty() {
        return text::print_line("Nothing needs attention.");
    }

    let mut table = Table::new(&["Kind", "Name", "Condition", "Reason"]);
    for row in rows {
        table.row(&[row.kind, row.name, row.condition, &row.reason]);
    }
    text::print(&table.align(Layout::LIST))
}
