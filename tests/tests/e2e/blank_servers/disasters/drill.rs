//! The server of busy databases is lost after backups under faults. `node replace` must bring back every row that was
//! acknowledged before the last snapshot, and each earlier snapshot must start too.

use std::{thread, time::Duration};

use prost_types::Timestamp;
use protocol::random::os_random;
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::Value;

use super::{
    site::Site,
    writer::{Writer, quoted},
};
use crate::{
    blank_servers::machines::number_of,
    daemon::eventually,
    drill::{
        databases::{
            COUNT_IF_CONSISTENT, DATABASES, Database, MARIADB_IMAGE, TABLES, pack_mariadb_image,
        },
        number_in, postgres,
    },
    printed_remedy::printed,
    volume_data::assert_has,
};

/// The server that has the databases, and is lost.
const VICTIM: &str = "b";

/// The definition of each of the [`DATABASES`]. Its volume has the name of its service.
const SERVICES: [&str; 3] = [
    "image: 'POSTGRES_IMAGE', volumes: ['postgres:/data']",
    "image: 'MARIADB_IMAGE', volumes: ['mariadb:/data'], command: mariadbd --user=root --datadir=/data \
     --socket=/tmp/socket --skip-grant-tables --skip-networking --innodb-flush-method=O_DIRECT \
     --innodb-buffer-pool-size=8M --innodb-log-file-size=8M",
    "image: 'POSTGRES_IMAGE', volumes: ['sqlite:/app'], user: '0', command: sleep 100000, tmpfs: [/data]",
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Daemon,
    Leader,
    Restic,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    PowerOff,
    /// The server keeps running, and returns after its replacement.
    CutOff,
}

struct Drill {
    site: Site,
    members: &'static [&'static str],
    databases: &'static [Database],
    writers: Vec<Writer>,
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn worker_that_is_cut_off_is_replaced_with_the_rows_of_its_last_snapshot() {
    let mut drill = Drill::start(&["a", VICTIM], &[], &DATABASES[..1]);

    let snapshots = drill.lose_and_replace(Loss::CutOff, "");

    drill.check_all(&snapshots, |times| times.len() - 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn postgres_starts_from_every_snapshot_that_was_taken_under_faults() {
    let seed = number_in("SWARM_DRILL_SEED").unwrap_or_else(|| os_random().next_u32().into());
    eprintln!("== SWARM_DRILL_SEED={seed}");
    let random = &mut StdRng::seed_from_u64(seed);
    let mut drill = Drill::start(&["a", VICTIM, "c"], &["d"], &DATABASES[..1]);

    let mut faults = [Fault::Daemon, Fault::Leader, Fault::Restic].repeat(2);
    faults.shuffle(random);
    for fault in faults {
        drill.back_up_during(fault, Duration::from_millis(random.random_range(0..3000)));
        drill.back_up();
    }

    let loss = if random.random() { Loss::PowerOff } else { Loss::CutOff };
    let snapshots = drill.lose_and_replace(loss, "root@d");
    drill.check_all(&snapshots, |times| times.len() - 1);

    for (position, time) in snapshots[0].iter().enumerate() {
        let second = Timestamp { seconds: time / 1000, nanos: 0 }.to_string();
        let limit = format!("{}.{:03}Z", second.trim_end_matches('Z'), time % 1000);

        drill.site.operate(&format!("swarmctl restore --at {limit} --yes"));
        drill.check_all(&snapshots, |_| position);
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn mariadb_and_sqlite_survive_the_death_of_their_server_too() {
    let mut drill = Drill::start(&["a", VICTIM], &["d"], &DATABASES);
    drill.back_up();

    let snapshots = drill.lose_and_replace(Loss::PowerOff, "root@d");

    drill.check_all(&snapshots, |times| times.len() - 1);
}

impl Drill {
    /// Deploys the first few of the [`DATABASES`] on the victim, starts their writers, and makes the first backup.
    fn start(
        members: &'static [&'static str],
        spares: &[&'static str],
        databases: &'static [Database],
    ) -> Self {
        let site = Site::start(members, spares);
        import_images(&site, &[members, spares].concat(), databases);

        let others = members.iter().filter(|name| **name != VICTIM);
        let for_others = |verb| {
            String::from_iter(others.clone().map(|name| format!("swarmctl node {verb} {name}\n")))
        };
        site.run(&for_others("pause"));
        site.deploy(&compose_file(databases));
        site.run(&for_others("activate"));

        let mut drill = Self { site, members, databases, writers: Vec::new() };
        for database in databases {
            drill.query(database, &format!("{} {TABLES}", database.setup));
            drill.writers.push(Writer::start(&drill.site, VICTIM, database));
        }

        drill.await_commits();
        drill.site.init_backups();
        drill.await_commits();
        drill
    }

    fn await_commits(&mut self) {
        self.writers.iter_mut().for_each(Writer::await_commit);
    }

    /// Runs statements once the database accepts connections.
    fn query(&self, database: &Database, statements: &str) -> String {
        let line_for = |statements: &str| {
            let script = quoted(&format!("echo '{statements}' | ({})", database.client));
            format!("swarmctl task exec shop_{}.1 -- sh -c {script}", database.service)
        };

        eventually(database.service, || self.site.result_of(&line_for("select 1;")));
        self.site.result_of(&line_for(statements)).expect(statements).trim().to_owned()
    }

    /// Makes a backup, which must succeed soon after any fault.
    fn back_up(&mut self) {
        eventually("a backup", || self.site.try_run("swarmctl backup run"));
        self.await_commits();
    }

    /// Injects a fault some time after a backup has begun. That backup may fail.
    fn back_up_during(&mut self, fault: Fault, delay: Duration) {
        eprintln!("== {fault:?} after {delay:?}");
        let kill_daemon = "kill -9 $(cat /run/swarmd.pid); sleep 1; systemctl start swarmd";
        // A server sees only its own processes.
        let kill_restic =
            "for _ in $(seq 100); do pid=$(pidof restic) && exec kill -9 $pid; sleep 0.1; done";
        let (server, script) = match fault {
            Fault::Daemon => (VICTIM.to_owned(), kill_daemon),
            Fault::Leader => (self.site.leader(), kill_daemon),
            Fault::Restic => (VICTIM.to_owned(), kill_restic),
        };

        thread::scope(|scope| {
            let backup = scope.spawn(|| self.site.try_run("timeout 600 swarmctl backup run"));
            thread::sleep(delay);
            let injected = self.site.try_run(&format!("ssh root@{server} '{script}'"));

            eprintln!("{injected:?}\n{:?}", backup.join().expect("it ends"));
        });

        let all_ready =
            Vec::from_iter(self.members.iter().map(|name| format!("{name} manager ready")));
        self.site.await_nodes(&Vec::from_iter(all_ready.iter().map(String::as_str)));
        self.await_commits();
    }

    /// Returns for each database the times of its listed snapshots, the oldest first.
    fn lose_and_replace(&mut self, loss: Loss, successor: &str) -> Vec<Vec<i64>> {
        eprintln!("== {loss:?}");
        match loss {
            Loss::PowerOff => self.site.power_off(VICTIM),
            Loss::CutOff => self.site.unplug(number_of(VICTIM)),
        }
        self.site.await_down(VICTIM);
        self.writers.iter_mut().for_each(Writer::stop);

        let listed = eventually("the snapshots", || self.site.json("backup ls"));
        let snapshots = self.databases.iter().map(|database| snapshot_times(&listed, database));
        let snapshots = Vec::from_iter(snapshots);

        let explanation = eventually("a remedy", || {
            self.site.try_run("swarmctl service explain shop_postgres | grep 'node replace'")
        });
        let replace = printed(&explanation, "node replace");
        self.site.operate(&format!("{replace} {successor} --yes"));

        if loss == Loss::CutOff {
            self.check_return();
        }
        snapshots
    }

    /// The replaced server must stop its database, and keep its own copy.
    fn check_return(&self) {
        self.site.network.plug(number_of(VICTIM));

        eventually("the end of the old tasks", || {
            let running = self.site.try_run(&format!("ssh root@{VICTIM} docker ps -q"))?;
            if running.is_empty() { Ok(()) } else { Err(running) }
        });
        let own_copy = "/var/lib/docker/volumes/shop_postgres/_data/postgres";
        assert_has(&self.site.run(&format!("ssh root@{VICTIM} ls {own_copy}")), "PG_VERSION");
    }

    /// Checks that each database is undamaged, and has the state of the snapshot at the position that `select` returns.
    fn check_all(&self, snapshots: &[Vec<i64>], select: impl Fn(&[i64]) -> usize) {
        for ((database, writer), times) in self.databases.iter().zip(&self.writers).zip(snapshots) {
            let service = database.service;
            let position = select(times);
            let least = writer.count_before(times[position]);
            // One transaction can be committed, and not yet acknowledged.
            let most = writer.count_before(*times.get(position + 1).unwrap_or(&i64::MAX)) + 1;

            let report = self.query(database, database.self_check);
            assert!(report.ends_with(database.verdict), "{service} is damaged: {report}");

            let answer = self.query(database, COUNT_IF_CONSISTENT);
            let count =
                answer.parse().unwrap_or_else(|_| panic!("{service} has half a transaction"));
            eprintln!("== snapshot {position} of {service} has {count} rows, of {least} to {most}");
            assert!(least > 0 && (least..=most).contains(&count));
        }
    }
}

fn import_images(site: &Site, servers: &[&str], databases: &[Database]) {
    let archive = site.path("image.tar");
    let import = |flags: &str, image: &str| {
        let line = quoted(&format!("docker import {flags} {} {image}", archive.display()));
        for server in servers {
            site.run(&format!("ssh root@{server} {line}"));
        }
    };

    postgres::pack_image(&archive);
    import(&format!("--change {}", quoted(postgres::IMAGE_CHANGES)), postgres::IMAGE);

    if databases.iter().any(|database| database.service == "mariadb") {
        pack_mariadb_image(&archive);
        import("", MARIADB_IMAGE);
    }
}

fn compose_file(databases: &[Database]) -> String {
    let common = "restart: always, network_mode: none, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";
    let mut services = "services:\n".to_owned();
    let mut volumes = "volumes:\n".to_owned();

    for (Database { service, .. }, keys) in databases.iter().zip(SERVICES) {
        services += &format!("  {service}: {{{keys}, {common}}}\n");
        volumes += &format!("  {service}: {{}}\n");
    }
    (services + &volumes)
        .replace("POSTGRES_IMAGE", postgres::IMAGE)
        .replace("MARIADB_IMAGE", MARIADB_IMAGE)
}

/// Returns the times of the snapshots of a database in the output of `backup ls`, the oldest first.
fn snapshot_times(listed: &Value, database: &Database) -> Vec<i64> {
    let has_data = |snapshot: &&Value| {
        let mut items = snapshot["items"].as_array().into_iter().flatten();
        items.any(|item| {
            item["label"].as_str().is_some_and(|label| label.ends_with(database.service))
        })
    };

    let snapshots = listed["snapshots"].as_array().into_iter().flatten().filter(has_data);
    let mut times = Vec::from_iter(snapshots.filter_map(|snapshot| snapshot["taken_at"].as_i64()));
    times.sort_unstable();

    assert!(!times.is_empty(), "no snapshot of {} in {listed}", database.service);
    times
}
