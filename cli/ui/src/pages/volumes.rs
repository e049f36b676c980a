//! The local volumes of all nodes, their users, the copies that were left behind, and the volumes
//! of CSI plugins.

use maud::{Html, html};
use protocol::{
    swarm::{ListLocalVolumesResponse, LocalVolume},
    wire::{Volume, VolumeSpec},
};
use swarm_client::Error;

use super::paged_table;
use crate::{
    visit::{Content, Visit},
    widgets::{ROWS_MAX, card, empty, search_form, short, table},
};

const LOCAL_HEADINGS: &[&str] = &["Volume", "Node", "Executor", "Binding", "Users"];
const CLUSTER_HEADINGS: &[&str] = &["Volume", "Driver", "Availability", "Nodes"];

/// A local volume, with the texts that are both searched and shown.
struct LocalVolumeRow<'v> {
    volume: &'v LocalVolume,
    node_name: &'v str,
    users: String,
}

/// A volume of a CSI plugin that has a spec and a name.
struct ClusterVolumeRow<'v> {
    volume: &'v Volume,
    spec: &'v VolumeSpec,
    name: &'v str,
}

/// Renders the page of all volumes. Cluster volumes get a card only if there are some, or if they
/// cannot be listed.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let local = match visit.feeds.volumes().await.as_deref() {
        None => empty("Asking the nodes."),
        Some(Err(error)) => empty(error.to_string()),
        Some(Ok(listed)) => local_volumes(&visit, listed),
    };
    let of_cluster = match visit.feeds.cluster_volumes().await.as_deref() {
        Some(Ok(volumes)) if !volumes.is_empty() => Some(cluster_volumes(&visit, volumes)),
        Some(Err(error)) => Some(empty(error.to_string())),
        Some(Ok(_)) | None => None,
    };

    let body = html! {
        header.title {
            h1 { "Volumes" }
            (search_form(visit.query.search.as_deref(), "Volume, node or service", html! {}))
        }
        (card("Local volumes", local))
        @if let Some(of_cluster) = of_cluster { (card("Cluster volumes", of_cluster)) }
    };
    Ok(Content { title: "Volumes".to_owned(), body })
}

/// Renders one page of the matching local volumes, and the warnings that came with the list.
fn local_volumes(visit: &Visit, listed: &ListLocalVolumesResponse) -> Html {
    let matching = matching_local_volumes(visit, &listed.volumes);
    let (shown, pager) = visit.query.paged(&matching, ROWS_MAX);

    let rows = html! {
        @for LocalVolumeRow { volume, node_name, users } in shown {
            tr {
                th scope="row" { (short(&volume.name)) }
                td { (node_name) }
                td { (volume.executor) }
                td { @if !volume.binding.is_empty() { span.tag { (volume.binding) } } }
                td { (short(users)) }
            }
        }
    };

    html! {
        @if matching.is_empty() {
            (empty("No volumes here."))
        } @else {
            (table(LOCAL_HEADINGS, rows))
        }
        (pager)
        @for warning in listed.warnings.iter().take(ROWS_MAX) { p.muted { (warning) } }
    }
}

/// Returns the local volumes whose name, node, users or binding match the search.
fn matching_local_volumes<'v>(
    visit: &'v Visit,
    volumes: &'v [LocalVolume],
) -> Vec<LocalVolumeRow<'v>> {
    let node_names = visit.cluster.node_names();

    let mut rows = Vec::new();
    for volume in volumes {
        let node_name = node_names.get(volume.node_id.as_str()).copied().unwrap_or(&volume.node_id);
        let users = volume.users.join(", ");
        if visit.query.matches(&[&volume.name, node_name, &users, &volume.binding]) {
            rows.push(LocalVolumeRow { volume, node_name, users });
        }
    }
    rows
}

/// Renders one page of the cluster volumes whose name matches the search.
fn cluster_volumes(visit: &Visit, volumes: &[Volume]) -> Html {
    let rows = volumes.iter().filter_map(|volume| {
        let spec = volume.spec.as_ref()?;
        Some(ClusterVolumeRow { volume, spec, name: &spec.annotations.as_ref()?.name })
    });
    let matching = rows.filter(|row| visit.query.matches(&[row.name]));

    paged_table(visit, CLUSTER_HEADINGS, matching, |row| cluster_volume_cells(visit, row))
}

/// Renders a cluster volume as the cells under [`CLUSTER_HEADINGS`]. The last cell lists the nodes to which the CSI
/// plugin makes the volume available, which CSI calls publishing.
fn cluster_volume_cells(visit: &Visit, row: &ClusterVolumeRow<'_>) -> Html {
    let published = row.volume.publish_status.iter();
    let nodes = Vec::from_iter(published.map(|status| visit.cluster.node_name(&status.node_id)));

    html! {
        th scope="row" { (short(row.name)) }
        td { @if let Some(driver) = &row.spec.driver { (short(&driver.name)) } }
        td { (row.spec.availability().as_str_name().to_lowercase()) }
        td.text { (short(&nodes.join(", "))) }
    }
}
