//! `backup ls`: the data of all sets with its age, or the snapshots of one set.

use std::time::Duration;

use clap::Args;
use protocol::{
    backups::{OLD_BACKUP_FILE, repository_name},
    finding::{Finding, FindingCode},
    swarm::{BackupItem, BackupList, BackupSet, BackupStanding, OldSnapshot, backup_set::Kind},
};
use swarm_client::{Client, Error};
use tokio::time::timeout;

use super::{calls, policy, times};
use crate::{
    connection::Connection,
    output::{Format, json},
    stack::ProjectFiles,
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

/// How long the destination may take to list the snapshots of release 0.6.
const OLD_SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(10);

/// `backup ls`.
#[derive(Args)]
pub(crate) struct ListBackups {
    /// Project, lone service, unused volume or `cluster`, whose snapshots are listed [default: the project of this folder]
    name: Option<String>,
    /// List the data of the whole cluster, also in the folder of a project
    #[arg(short, long, conflicts_with = "name")]
    all: bool,
    /// Output format
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
}

pub(super) async fn run(
    flags: ListBackups,
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let project = if flags.all || flags.name.is_some() { None } else { files.selected_name()? };
    let mut client = connection.open().await?;

    let overview = calls::list(&mut client, None).await?;
    if overview.destination.is_empty() {
        return Err(calls::no_destination());
    }

    let repository = match (&flags.name, &project) {
        (Some(name), _) => calls::find_set(&overview, name)?.repository(),
        (None, Some(project)) => repository_name(Kind::Project, project),
        (None, None) if flags.format == Format::Json => {
            return json::print(&json::ours("BackupList", &overview));
        }
        (None, None) => {
            text::print(&overview_page(&overview))?;
            text::findings::print_all(&warnings(&overview));
            return Ok(());
        }
    };
    list_snapshots(&mut client, &repository, flags.format).await
}

async fn list_snapshots(
    client: &mut Client,
    repository: &str,
    format: Format,
) -> Result<(), Error> {
    let mut list = calls::list(client, Some(repository)).await?;
    list.sets.retain(|set| set.repository() == repository);

    if format == Format::Json {
        let mut value = json::ours("BackupList", &list);
        let old = old_snapshots(client).await;
        value["old_snapshots"] = old.iter().map(|one| json::ours("OldSnapshot", one)).collect();
        return json::print(&value);
    }

    // The record comes first, because the destination may be slow.
    if list.sets.is_empty() {
        text::report_line(format!(
            "there are no backups of {repository}: `swarmctl backup ls --all` lists all"
        ));
    } else {
        text::print(&snapshots_page(&list))?;
    }
    text::findings::print_all(&warnings(&list));
    text::print(&old_snapshots_page(&old_snapshots(client).await, list.now))
}

/// Returns the snapshots of release 0.6, or none with a warning.
async fn old_snapshots(client: &Client) -> Vec<OldSnapshot> {
    let cause = match timeout(OLD_SNAPSHOTS_TIMEOUT, calls::old_snapshots(client)).await {
        Ok(Ok(snapshots)) => return snapshots,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the destination has not answered in time".to_owned(),
    };

    let message = format!("any snapshots of release 0.6 are not listed: {cause}");
    text::findings::print(&[FindingCode::CheckIncomplete.general(message)]);
    Vec::new()
}

/// Describes the destination and the policy.
pub(super) fn settings_page(list: &BackupList) -> Page {
    let mut page = Page::default();
    page.field("Destination", &list.destination);
    page.append(&policy::fields(&list.policy.clone().unwrap_or_default()));

    Layout::LIST.align(&page)
}

fn overview_page(list: &BackupList) -> Page {
    let mut page = settings_page(list);
    page.paragraph(&items_page(list));
    page
}

/// Lists the items of the sets, and the steps that are in progress.
fn items_page(list: &BackupList) -> Page {
    let mut table = Table::new(&["Name", "Data", "Node", "Last backup", "Schedule"]);

    for set in &list.sets {
        let name = if set.kind() == Kind::Cluster { set.repository() } else { set.label() };
        if set.items.is_empty() && set.has_repository {
            table.row(&[&name, "-", "-", "-", "none: its data is removed, but snapshots remain"]);
        }

        for item in &set.items {
            let node = if item.node_name.is_empty() { "-" } else { &item.node_name };
            table.row(&[&name, &item.label, node, &last_backup(item, list), &schedule(item, list)]);
        }
    }

    let mut page = table.align(Layout::LIST);
    for set in list.sets.iter().filter(|set| !set.activity.is_empty()) {
        page.line(format!("In progress for {}: {}", set.label(), set.activity));
    }
    page
}

fn last_backup(item: &BackupItem, list: &BackupList) -> String {
    let age =
        if item.saved_at == 0 { "never".to_owned() } else { times::age(item.saved_at, list.now) };
    let is_late = list.policy.as_ref().is_some_and(|policy| item.overdue_at(policy) <= list.now);

    if !item.failure.is_empty() {
        format!("{age} (failing)")
    } else if is_late && item.omission.is_empty() {
        format!("{age} (overdue)")
    } else {
        age
    }
}

fn schedule(item: &BackupItem, list: &BackupList) -> String {
    if list.standing() != BackupStanding::Writer {
        "none".to_owned()
    } else if !item.omission.is_empty() {
        format!("left out: {}", item.omission)
    } else if item.is_nightly() {
        format!("nightly: {}", item.nightly_reason)
    } else {
        policy::frequency(&list.policy.clone().unwrap_or_default())
    }
}

fn snapshots_page(list: &BackupList) -> Page {
    let mut table = Table::new(&["Snapshot", "Age", "Size", "Data"]);
    for snapshot in &list.snapshots {
        let labels = Vec::from_iter(snapshot.items.iter().map(|item| item.label.as_str()));
        table.row(&[
            &times::exact(snapshot.taken_at),
            &times::age(snapshot.taken_at, list.now),
            &human::bytes(snapshot.bytes.cast_signed()),
            &labels.join(", "),
        ]);
    }

    let mut page = items_page(list);
    if !list.snapshots.is_empty() {
        page.paragraph(&table.align(Layout::LIST));
    }
    page
}

fn old_snapshots_page(snapshots: &[OldSnapshot], now: i64) -> Page {
    let mut table = Table::new(&["Snapshot of 0.6", "Age", "Data"]);
    for snapshot in snapshots {
        let is_whole = snapshot.file_name == OLD_BACKUP_FILE;
        let data = if is_whole { "the volumes of all projects" } else { &snapshot.file_name };
        table.row(&[&times::exact(snapshot.taken_at), &times::age(snapshot.taken_at, now), data]);
    }

    let mut page = Page::default();
    if !snapshots.is_empty() {
        page.paragraph(&table.align(Layout::LIST));
    }
    page
}

/// Returns what has failed, and what no backup includes.
fn warnings(list: &BackupList) -> Vec<Finding> {
    let mut messages = Vec::from_iter(standing_obstacle(list.standing()).map(str::to_owned));

    for set in &list.sets {
        messages.extend(failures(set));
        messages.extend(unsaved(set));

        if !set.cleaning_failure.is_empty() {
            messages.push(format!(
                "{}: old snapshots were not deleted: {}",
                set.label(),
                set.cleaning_failure
            ));
        }
    }
    FindingCode::BackupIncomplete.for_each_of(&messages)
}

/// Says why a cluster makes no backups, unless it does.
pub(super) fn standing_obstacle(standing: BackupStanding) -> Option<&'static str> {
    match standing {
        BackupStanding::Writer => None,
        BackupStanding::Restored => Some(
            "this cluster makes no backups, because it was restored from one: once the earlier \
             cluster is gone, run `swarmctl backup take-over`",
        ),
        BackupStanding::Superseded => Some(
            "this cluster makes no backups, because another one has taken the destination over: \
             take it back with `swarmctl backup take-over`",
        ),
        BackupStanding::Rehearsal => {
            Some("this cluster makes no backups, because it is a rehearsal")
        }
    }
}

/// Says why the last attempts to save the items of a set have failed.
pub(super) fn failures(set: &BackupSet) -> Vec<String> {
    let describe = |item: &BackupItem| match set.kind() {
        Kind::Cluster => format!("{} was not saved: {}", set.label(), item.failure),
        Kind::Project | Kind::Service | Kind::Volume => {
            format!("{}: {} was not saved: {}", set.label(), item.label, item.failure)
        }
    };

    set.failed_items().map(describe).collect()
}

/// Names the writable mounts of a set that no backup includes.
pub(super) fn unsaved(set: &BackupSet) -> Vec<String> {
    set.unsaved.iter().map(|mount| format!("{}: no backup includes {mount}", set.label())).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use protocol::{
        backups::{DAY, MINUTE},
        swarm::BackupPolicy,
    };

    use super::*;

    const NOW: i64 = 10 * DAY;

    fn list() -> BackupList {
        let item = |label: &str, saved_at| BackupItem {
            label: label.into(),
            node_name: "n1".into(),
            first_seen_at: NOW,
            saved_at,
            ..Default::default()
        };
        let items = vec![
            item("./pg", NOW - 5 * MINUTE),
            item("shop_new", 0),
            item("shop_late", NOW - DAY),
            BackupItem { nightly_reason: "it is a dump".into(), ..item("db.dump", NOW - DAY) },
            BackupItem { failure: "no space\u{1b}".into(), ..item("shop_cache", 0) },
        ];
        let set = BackupSet {
            kind: Kind::Project.into(),
            name: "shop".into(),
            items,
            unsaved: vec!["/srv/media".into()],
            ..Default::default()
        };

        BackupList {
            policy: Some(BackupPolicy::standard()),
            sets: vec![set],
            now: NOW,
            ..Default::default()
        }
    }

    #[test]
    fn data_is_listed_with_its_age_and_schedule() {
        expect![[r"
            Name          Data        Node  Last backup          Schedule
            ----          ----        ----  -----------          --------
            project shop  ./pg        n1    5 minutes ago        hourly
            project shop  shop_new    n1    never                hourly
            project shop  shop_late   n1    1 day ago (overdue)  hourly
            project shop  db.dump     n1    1 day ago            nightly: it is a dump
            project shop  shop_cache  n1    never (failing)      hourly
        "]]
        .assert_eq(&items_page(&list()));
    }

    #[test]
    fn failures_and_gaps_are_warnings() {
        assert_eq!(
            text::findings::page_of_all(&warnings(&list())),
            "Warning: project shop: shop_cache was not saved: no space\\x1b\n\
             Warning: project shop: no backup includes /srv/media\n"
        );
    }

    #[test]
    fn cluster_that_only_reads_shows_no_schedule() {
        let list = BackupList { standing: BackupStanding::Restored.into(), ..list() };

        assert!(!items_page(&list).contains("hourly"));
        assert!(warnings(&list)[0].message.contains("take-over"));
    }
}
