//! Real applications, first under Compose as the control, then on three nodes through updates and power cuts.

mod client;
mod clustered;
mod monitoring;
mod site;

use std::env;

use self::{client::Client, site::Site};
use crate::routers::CLIENT;

const PATRONI_PROJECT: &str = include_str!("../../../../docs/examples/database/compose.yaml");
const PATRONI_SETTINGS: &str = include_str!("../../../../docs/examples/database/patroni.yml");

struct Application {
    name: &'static str,
    /// The name and the content of each file of the project.
    files: &'static [(&'static str, &'static str)],
    /// The script for a [`Client`].
    client: &'static str,
    /// Whether it must take writes while any one server is off.
    is_replicated: bool,
    /// Whether it breaks if its containers swap addresses, as they can in an update under Compose.
    remembers_addresses: bool,
}

const PATRONI: Application = Application {
    name: "patroni",
    files: &[("compose.yaml", PATRONI_PROJECT), ("patroni.yml", PATRONI_SETTINGS)],
    client: include_str!("files/patroni.sh"),
    is_replicated: true,
    remembers_addresses: false,
};

const REDIS: Application = Application {
    name: "redis",
    files: &[("compose.yaml", include_str!("files/redis.yaml"))],
    client: include_str!("files/redis.sh"),
    is_replicated: true,
    remembers_addresses: true,
};

const RABBITMQ: Application = Application {
    name: "rabbitmq",
    files: &[("compose.yaml", include_str!("files/rabbitmq.yaml"))],
    client: include_str!("files/rabbitmq.sh"),
    is_replicated: true,
    remembers_addresses: false,
};

const WORDPRESS: Application = Application {
    name: "wordpress",
    files: &[("compose.yaml", include_str!("files/wordpress.yaml"))],
    client: include_str!("files/wordpress.sh"),
    is_replicated: false,
    remembers_addresses: false,
};

/// Runs the applications that `SWARM_APPS` names, or else one short case.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn applications_survive_their_servers() {
    let Ok(names) = env::var("SWARM_APPS") else { return fail_redis_over() };

    let (clustered, others): (Vec<_>, Vec<_>) =
        names.split(' ').partition(|name| clustered::NAMES.contains(name));
    if !others.is_empty() {
        run_all(&others);
    }
    if !clustered.is_empty() {
        clustered::run_all(&clustered);
    }
}

fn run_all(names: &[&str]) {
    let applications = Vec::from_iter(names.iter().map(|name| {
        let known = [PATRONI, REDIS, RABBITMQ, WORDPRESS]
            .into_iter()
            .find(|application| application.name == *name);
        known.expect("the name of an application")
    }));

    let mut site = Site::new("pack-all");
    for application in &applications {
        run_under_compose(&site, application);
    }

    site.start_cluster();
    for application in &applications {
        run_in_cluster(&mut site, application);
    }
}

fn fail_redis_over() {
    let mut site = Site::new("pack-redis");
    site.write_project(REDIS.files);
    let mut client = Client::new(REDIS.client);
    site.start_cluster();
    site.set_time_zone("UTC");
    site.swarmctl("up --resolve-image never");
    client.check(&site, "swarmctl has deployed");

    let host = site.host_of("app_redis1");
    site.cut_power(&[host]);
    client.write(&site, "the primary is off");

    site.restore_power();
    client.check(&site, "its server is back");
}

fn run_in_cluster(site: &mut Site, application: &Application) {
    eprintln!("== {} in the cluster", application.name);
    site.write_project(application.files);
    let mut client = Client::new(application.client);
    change_and_roll_back(site, &mut client);

    for host in 0..CLIENT {
        site.cut_power(&[host]);
        if application.is_replicated {
            client.write(site, &format!("h{host} is off"));
        }
        site.restore_power();
        client.check(site, &format!("h{host} is back"));
    }

    site.cut_power(&[0, 1, 2]);
    site.restore_power();
    client.check(site, "all are back");
    site.swarmctl("down --volumes --yes");
}

fn run_under_compose(site: &Site, application: &Application) {
    eprintln!("== {} under Compose", application.name);
    site.write_project(application.files);
    let mut client = Client::new(application.client);

    let zones: &[&str] = if application.remembers_addresses { &["UTC"] } else { &["UTC", "CET"] };
    for zone in zones {
        site.set_time_zone(zone);
        site.compose("up --wait");
        client.check(site, &format!("Compose has deployed {zone}"));
    }
    site.compose("down --volumes");
}

fn change_and_roll_back(site: &Site, client: &mut Client) {
    for zone in ["UTC", "CET"] {
        site.set_time_zone(zone);
        site.swarmctl("up --resolve-image never");
        client.check(site, &format!("swarmctl has deployed {zone}"));
    }

    site.swarmctl("stack rollback app --wait");
    client.check(site, "the rollback has ended");
    assert_eq!(site.shell("echo $TZ", &[]), Ok("UTC".to_owned()));
}
