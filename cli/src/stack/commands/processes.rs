//! `top` for a project: the processes in its containers.

use protocol::swarm::exec_start::Operation;
use swarm_client::{Error, object::task::service_name};

use super::target::DeployedProject;
use crate::stack::containers::{check_nodes, operate, started_tasks};
use crate::{
    connection::Connection,
    stack::files::ProjectFiles,
    text::{
        self,
        table::{Layout, Table},
    },
};

pub(crate) async fn list_processes(
    keys: &[String],
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(files, connection).await?;
    let services = project.selected(keys)?;
    let tasks = started_tasks(&mut project.client, &services).await?;
    check_nodes(&mut project.client, &tasks).await?;

    for task in &tasks {
        let output = operate(&project.client, task, Operation::ListProcesses(true)).await?;
        let output = String::from_utf8_lossy(&output);

        let mut rows = output.lines().map(|line| Vec::from_iter(line.split('\t')));
        let mut table = Table::plain(&rows.next().unwrap_or_default());
        rows.for_each(|row| table.row(&row));

        text::print_line(format!("{}.{}", service_name(task), task.slot))?;
        text::print(&table.align(Layout::PS))?;
    }
    Ok(())
}
