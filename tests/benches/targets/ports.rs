//! nginx as the process of a task: wrk calls it through a published port, and at its own port.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use protocol::wire::{self, RemoveServiceRequest, service_spec::Mode, task_spec::Runtime};
use tokio::time::sleep;

use crate::{
    common::{binary, service},
    group::Manager,
    table::{ROUNDS, Target::AtLeast, number_after, print_ratio},
};

const SERVER: &str = r#"echo $SWARM_PORT_80 > port
echo "daemon off; pid pid; events {} http { access_log off; keepalive_requests 1000000000;
  server { listen 127.0.0.1:$SWARM_PORT_80; root $PWD; } }" > nginx.conf
exec timeout 120 nginx -e stderr -p "$PWD" -c nginx.conf"#;
/// How long nginx is given to start and to stop.
const PAUSE: Duration = Duration::from_secs(2);

pub(crate) async fn measure() -> Result<()> {
    for program in ["nginx", "wrk"] {
        Command::new(program).arg("-v").output().context("install Debian's nginx-light and wrk")?;
    }
    let folder = tempfile::tempdir()?;
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755))?;
    fs::write(folder.path().join("small"), [0; 1 << 10])?;
    fs::write(folder.path().join("large"), vec![0; 1 << 20])?;
    let published = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let (manager, _) = Manager::first(binary()).await;
    let mut client = manager.client().await;
    let created =
        client.create_service(nginx(folder.path().display().to_string(), published)).await?;
    sleep(PAUSE).await;
    let own = fs::read_to_string(folder.path().join("port")).context("the task has not started");
    let measured = own.and_then(|own| compare([published, own.trim().parse()?]));
    // A task outlives its daemon.
    let service_id = created.into_inner().service.unwrap_or_default().id;
    client.remove_service(RemoveServiceRequest { service_id }).await?;
    sleep(PAUSE).await;
    measured
}

fn nginx(dir: String, published: u16) -> wire::CreateServiceRequest {
    let mut request = service("nginx".to_owned());
    let spec = request.spec.get_or_insert_default();
    let command = ["sh", "-c", SERVER].map(str::to_owned).into();
    let process = wire::ContainerSpec { image: "host".into(), command, dir, ..Default::default() };
    spec.task.get_or_insert_default().runtime = Some(Runtime::Container(process));
    spec.mode = Some(Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
    let port = wire::PortConfig {
        target_port: 80,
        published_port: published.into(),
        ..Default::default()
    };
    spec.endpoint.get_or_insert_default().ports.push(port);
    request
}

fn compare(ports: [u16; 2]) -> Result<()> {
    for (what, file, connections, target) in [
        ("published port of a process, requests per second", "small", "64", 0.6),
        ("the same, MiB per second", "large", "4", 0.7),
    ] {
        let rate = |port| {
            let url = format!("http://127.0.0.1:{port}/{file}");
            let output =
                Command::new("wrk").args(["-t1", "-d2s", "-c", connections, &url]).output()?;
            let report = String::from_utf8(output.stdout)?;
            let has_errors = report.contains("Non-2xx") || report.contains("Socket errors");
            ensure!(output.status.success() && !has_errors, "requests have failed:\n{report}");
            Ok(number_after(&report, &["Requests/sec:"]))
        };
        let rounds: Result<Vec<_>> =
            (0..ROUNDS).map(|_| Ok([rate(ports[0])?, rate(ports[1])?])).collect();
        print_ratio(what, "direct", &rounds?, AtLeast(target));
    }
    Ok(())
}
