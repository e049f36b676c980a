//! `cluster status`: what needs attention, with an exit code for cron.

use clap::Args;
use protocol::swarm::{ClusterSummary, Problem, ProblemList, problem_subject::Kind};
use serde::Serialize;
use serde_json::json;
use swarm_client::{
    Client, Error,
    attention::{self, needs_attention},
    convergence::{POLL_TIMEOUT, within},
};
use tokio::time::timeout;
use tonic::Code;

use crate::{
    output::{Format, json},
    text::{
        self, Page,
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
struct StatusRow {
    kind: String,
    name: String,
    severity: String,
    condition: String,
    reason: String,
    cause: String,
    remedy: String,
    /// The names of the objects that suffer from it.
    affected: Vec<String>,
}

impl StatusRow {
    fn of(problem: &Problem) -> Self {
        let subject = problem.subject.clone().unwrap_or_default();
        let affected = problem.effects.iter().filter_map(|effect| effect.subject.as_ref());

        let mut reason = attention::detailed_reason(problem).to_owned();
        if !problem.effects.is_empty() {
            let separator = if reason.is_empty() { "" } else { "; " };
            reason += &format!("{separator}affects {}", attention::effects_text(problem));
        }

        Self {
            kind: subject.kind().as_str_name().to_lowercase(),
            name: subject.name,
            severity: problem.severity().as_str_name().to_lowercase(),
            condition: problem.condition.clone(),
            reason,
            cause: problem.cause().as_str_name().to_lowercase(),
            remedy: problem.remedy.clone(),
            affected: affected.map(|other| other.name.clone()).collect(),
        }
    }
}

/// The entries of a list that the command shows.
struct ShownEntries {
    problems: Vec<Problem>,
    advice: Vec<Problem>,
}

impl ShownEntries {
    /// Fails if the list was cut before any problem of the project, because the project may have some all the same.
    fn of(list: ProblemList, project: Option<&str>) -> Result<Self, Error> {
        // The list is sorted by severity, so only advice can follow advice.
        let may_lack_problems =
            list.omitted > 0 && list.problems.last().is_some_and(needs_attention);

        let mut entries = list.problems;
        if let Some(project) = project {
            entries.retain(|problem| concerns(problem, project));
        }
        let (problems, advice): (Vec<_>, Vec<_>) = entries.into_iter().partition(needs_attention);

        if problems.is_empty() && may_lack_problems {
            let message = "the cluster has too many problems to tell whether this project has one: \
                see `swarmctl ps` and `swarmctl cluster status`";
            return Err(Error::Failed(message.to_owned()));
        }
        Ok(Self { problems, advice })
    }
}

/// Prints the problems of the cluster, and fails if there are any. With a `project`, those of other services are left out.
pub(crate) async fn run(
    mut client: Client,
    arguments: StatusArguments,
    project: Option<&str>,
) -> Result<(), Error> {
    let summary = within(POLL_TIMEOUT, client.cluster_summary(&[])).await?;
    if let Some(project) = project
        && !summary.services.iter().any(|service| service.stack == project)
    {
        return Err(Error::Failed(format!(
            "the project {project} is not deployed: run `swarmctl up`, or see `swarmctl cluster status`"
        )));
    }

    let list = read_problems(&client, &summary).await?;
    let omitted = list.omitted;
    let ShownEntries { problems, advice } = ShownEntries::of(list, project)?;

    if !problems.is_empty() || !arguments.quiet {
        print(&problems, &advice, arguments.format)?;
    }
    if omitted > 0 {
        text::report_line(format!("The list is cut short by {omitted} entries."));
    }

    match problems.len() {
        0 => Ok(()),
        1 => Err(Error::Failed("1 problem needs attention".to_owned())),
        count => Err(Error::Failed(format!("{count} problems need attention"))),
    }
}

/// Asks the leader. Without an answer, the summary of the connected manager stands in.
async fn read_problems(client: &Client, summary: &ClusterSummary) -> Result<ProblemList, Error> {
    let mut members = summary.raft.iter().flat_map(|raft| &raft.members);

    if members.any(|member| member.is_leader) {
        match timeout(POLL_TIMEOUT, client.leader_problems()).await {
            Ok(Ok(Some(list))) => return Ok(list),
            Ok(Ok(None)) => return Ok(attention::problems_of_summary(summary)),
            Ok(Err(error)) if error.has_code(Code::PermissionDenied) => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }

    let mut list = attention::problems_of_summary(summary);
    list.problems.insert(0, attention::no_leader());
    Ok(list)
}

/// Whether a problem is one of a project, or of what all projects share.
fn concerns(problem: &Problem, project: &str) -> bool {
    let subject = problem.subject.clone().unwrap_or_default();
    match subject.kind() {
        Kind::Cluster | Kind::Manager | Kind::Node | Kind::Network => true,
        Kind::Service | Kind::Project | Kind::Host => subject.project == project,
    }
}

fn print(problems: &[Problem], advice: &[Problem], format: Format) -> Result<(), Error> {
    let problems = Vec::from_iter(problems.iter().map(StatusRow::of));
    let advice = Vec::from_iter(advice.iter().map(StatusRow::of));
    if format == Format::Json {
        return json::print(&json!({ "problems": problems, "advice": advice }));
    }

    let mut page = if problems.is_empty() {
        Page::of_lines(["Nothing needs attention."])
    } else {
        table_with_remedies(&problems)
    };

    if !advice.is_empty() {
        page.line("");
        page.line("Advice:");
    }
    for row in &advice {
        page.line(format!("  {}: {}; {}", object(row), row.reason, row.remedy));
    }
    text::print(&page)
}

fn table_with_remedies(rows: &[StatusRow]) -> Page {
    let mut table = Table::new(&["Kind", "Name", "Condition", "Reason"]);
    for row in rows {
        table.row(&[&row.kind, &row.name, &row.condition, &row.reason]);
    }

    let mut page = table.align(Layout::LIST);
    page.line("");
    page.line("What to do:");
    for row in rows {
        page.line(format!("  {}: {}", object(row), row.remedy));
    }
    page
}

/// Names the object of a row. All clusters have the name `default`, which would say nothing.
fn object(row: &StatusRow) -> &str {
    if row.kind == "cluster" { &row.kind } else { &row.name }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{ProblemSubject, problem::Severity};

    use super::*;

    fn cut_list_of_blog(severity: Severity) -> ProblemList {
        let kind = Kind::Service.into();
        let subject = Some(ProblemSubject { kind, project: "blog".into(), ..Default::default() });
        let problem = Problem { subject, severity: severity.into(), ..Default::default() };

        ProblemList { problems: vec![problem], omitted: 1 }
    }

    #[test]
    fn project_is_not_called_healthy_if_its_problems_may_have_been_cut() {
        assert!(ShownEntries::of(cut_list_of_blog(Severity::Bad), Some("shop")).is_err());
    }

    #[test]
    fn omitted_advice_hides_no_problem() {
        assert!(ShownEntries::of(cut_list_of_blog(Severity::Advice), Some("shop")).is_ok());
    }
}
