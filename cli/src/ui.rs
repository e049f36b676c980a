//! `ui`: serves the dashboard.

use std::net::SocketAddr;

use clap::Args;
use swarm_client::Error;
use swarm_ui::Dashboard;

use crate::{connection::Connection, text};

#[derive(Args)]
pub(crate) struct Command {
    /// Loopback address to listen on; port 0 selects a free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let dashboard = Dashboard::bind(command.listen, vec![connection.open().await?]).await?;
    text::report_line(
        "Open this address in a browser. It gives your rights to anyone on this machine. Ctrl-C ends it.",
    );
    text::print_line(dashboard.url())?;
    match dashboard.serve().await {}
}
