//! `swarmctl restore`, and the steps that it shares with `node replace` and `cluster rebuild`: plan, confirm, run.

mod job;
mod old;

use std::mem;

use clap::{Args, builder::NonEmptyStringValueParser};
use protocol::{
    finding::FindingCode,
    swarm::{
        PlannedRestore, RestoreRequest, RestoreStep, RestoredServices, restore_request::Scope,
    },
};
use swarm_client::{Client, Error};
use tonic::Code;

use self::old::OldRestore;
use super::{calls, times};
use crate::{
    connection::Connection,
    question::Question,
    stack::ProjectFiles,
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// `swarmctl restore`.
#[derive(Args)]
pub(crate) struct RestoreData {
    /// Services, as the compose file names them [default: all]; outside a project, one service or unused volume
    #[arg(value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new())]
    services: Vec<String>,
    #[arg(long, value_name = "TIME", value_parser = times::parse_limit, help = times::AT_HELP)]
    at: Option<i64>,
    /// Use the snapshots of another project, which stays as it is
    #[arg(long, value_name = "PROJECT", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Begin nothing, but wait for the restore with this ID, and show its outcome
    #[arg(long, value_name = "ID", conflicts_with_all = ["services", "at", "from", "yes"])]
    follow: Option<String>,
    #[command(flatten)]
    files: ProjectFiles,
}

/// A restore that is planned, and has changed nothing yet.
pub(crate) struct Restoration {
    /// Its `successors` may still be changed.
    pub(crate) request: RestoreRequest,
    source: Source,
}

enum Source {
    /// The snapshots that the cluster has made.
    Record(PlannedRestore),
    /// A snapshot of release 0.6.
    Old(Box<OldRestore>),
}

/// Implements `restore`. `files` holds the flags before the command that select the project.
pub(crate) async fn run(
    flags: RestoreData,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    if let Some(id) = &flags.follow {
        return job::follow(&mut connection.open().await?, id).await;
    }

    let project = files.followed_by(flags.files).selected_name()?;
    let wanted = wanted_services(project, flags.services, flags.from)?;
    let request = RestoreRequest {
        scope: Some(Scope::Services(wanted)),
        at: flags.at.unwrap_or_default(),
        ..Default::default()
    };

    let mut client = connection.open().await?;
    let restoration = Restoration::plan(&mut client, request).await?;
    restoration.check_refusals()?;

    let question =
        "Stop the tasks that use this data, set their present files aside, and restore it?";
    restoration.confirm(question, flags.yes).await?;
    restoration.run(&mut client).await
}

fn wanted_services(
    project: Option<String>,
    services: Vec<String>,
    from_project: Option<String>,
) -> Result<RestoredServices, Error> {
    if project.is_none() && (services.len() != 1 || from_project.is_some()) {
        return Err(Error::Failed(
            "no compose file in this folder or above it: change to the folder of the project, or name \
             it, as in `swarmctl -p NAME restore`; without a project, name one service or volume"
                .to_owned(),
        ));
    }

    Ok(RestoredServices {
        from_project: from_project
            .filter(|from| Some(from) != project.as_ref())
            .unwrap_or_default(),
        project: project.unwrap_or_default(),
        services,
    })
}

impl Restoration {
    /// Finds the snapshots for a request, and checks that they can be read. If the cluster has made none, it downloads the
    /// fitting snapshot of release 0.6. Fails with the code `NotFound` if that has nothing either.
    pub(crate) async fn plan(client: &mut Client, request: RestoreRequest) -> Result<Self, Error> {
        let call = async |client: &mut Client| {
            calls::answer(calls::backups(client).plan_restore(request.clone()).await)
        };

        let source = match Box::pin(client.until_answered(call)).await {
            Ok(plan) => Source::Record(plan),
            Err(absence) if absence.has_code(Code::NotFound) => {
                let old = Box::pin(OldRestore::fetch(client, &request)).await.map_err(|error| {
                    Error::Failed(format!(
                        "{absence}; the snapshots of release 0.6 cannot be read: {error}"
                    ))
                })?;
                Source::Old(Box::new(old.ok_or(absence)?))
            }
            Err(error) => return Err(error),
        };
        Ok(Self { request, source })
    }

    /// Returns the steps, each with its data and the time of that, the notices and the refusals.
    pub(crate) fn planned(&self) -> &PlannedRestore {
        match &self.source {
            Source::Record(plan) => plan,
            Source::Old(old) => &old.plan,
        }
    }

    /// Fails if some of the wanted data cannot be restored.
    pub(crate) fn check_refusals(&self) -> Result<(), Error> {
        let refusals = &self.planned().refusals;
        if refusals.is_empty() {
            return Ok(());
        }
        Err(Error::Failed(format!("nothing was restored: {}", refusals.join("; "))))
    }

    /// Returns the refusals, for a caller that goes on without that data. The restore then no longer fails because of them.
    pub(crate) fn give_up_refused_data(&mut self) -> Vec<String> {
        match &mut self.source {
            Source::Record(plan) => mem::take(&mut plan.refusals),
            Source::Old(old) => mem::take(&mut old.plan.refusals),
        }
    }

    /// Shows each piece of data with its age, the notices and the refusals.
    pub(crate) fn show(&self) {
        let plan = self.planned();
        text::report(&plan_page(plan));
        text::findings::print_all(&FindingCode::BackupIncomplete.for_each_of(&plan.refusals));
    }

    /// Names the snapshot of release 0.6 if it may have data that the plan lacks, or newer data. A plan uses that snapshot only if
    /// the cluster has saved no data yet. The advised commands get the `context`, if there is one.
    pub(crate) async fn name_unused_old_snapshot(&self, client: &Client, context: Option<&str>) {
        let Source::Record(plan) = &self.source else { return };

        let advice = match calls::old_snapshots(client).await {
            Ok(snapshots) => old::advise_on_newest(&snapshots, plan, context),
            Err(error) => Some(format!("cannot look for snapshots of release 0.6: {error}")),
        };
        if let Some(advice) = advice {
            text::findings::print(&[FindingCode::BackupIncomplete.general(advice)]);
        }
    }

    /// Shows the plan. Then it asks, unless the user `has_agreed` with `--yes`.
    pub(crate) async fn confirm(&self, question: &str, has_agreed: bool) -> Result<(), Error> {
        self.show();

        if has_agreed {
            return Ok(());
        }
        Question { text: question, refusal: "nothing was changed", remedy: "add --yes" }.ask().await
    }

    /// Starts the restore, and follows it to its end, also across changes of the leader. Fails if a step fails, or if the
    /// plan has a refusal. From then on, this process catches Ctrl-C.
    pub(crate) async fn run(self, client: &mut Client) -> Result<(), Error> {
        let plan = match self.source {
            Source::Record(plan) => plan,
            Source::Old(old) => return Box::pin(old.run(client, &self.request)).await,
        };

        let mut errors = Vec::from_iter(plan.refusals.iter().cloned().map(Error::Failed));
        if !plan.steps.is_empty() {
            let request = RestoreRequest { confirmed: Some(plan), ..self.request };
            errors.extend(Box::pin(job::start_and_follow(client, request)).await.err());
        } else if errors.is_empty() {
            text::print_line("there is no data to restore")?;
        }
        Error::combined(errors)
    }
}

fn plan_page(plan: &PlannedRestore) -> Page {
    let mut page = Page::default();

    if !plan.steps.is_empty() {
        let mut table = Table::new(&["Data", "Saved on", "Snapshot", "Age"]);
        plan.steps.iter().for_each(|step| add_rows(&mut table, step, plan.now));

        page = table.align(Layout::LIST);
        page.line("");
        page.line("The restored data lacks all that was written after its snapshot.");
    }

    page.append(&Page::of_lines(&plan.notices));
    page
}

fn add_rows(table: &mut Table, step: &RestoreStep, now: i64) {
    let node = step.group.as_ref().map_or("", |group| &group.node_name);

    for source in &step.sources {
        let time = times::exact(source.taken_at);
        table.row(&[&source.label, node, &time, &times::age(source.taken_at, now)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_outside_a_project_needs_one_name() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();

        assert!(wanted_services(None, names(&["db"]), None).is_ok());
        assert!(wanted_services(None, names(&[]), None).is_err());
        assert!(wanted_services(None, names(&["db", "web"]), None).is_err());
        assert!(wanted_services(None, names(&["db"]), Some("shop".into())).is_err());
    }
}
