//! The commands that move much data, each beside the plain tool for that job, on one server.

use std::{fs, path::Path, time::Duration};

use crate::{MANAGER, ROUNDS, Round, common::now, hosts::Hosts, print_median, run, unix_time};

/// The site mounts a folder of the project, and the printer has a volume with a file of 400 MB.
const FILE: &str = "\
name: bulk
services:
  site: {image: 'swarm-bench:1', stop_signal: SIGKILL, volumes: ['./site:/site']}
  printer:
    image: swarm-bench:1
    stop_signal: SIGKILL
    command: sh -c 'busybox seq 200000 | busybox sed \"s/.*/line & of the log/\"; exec busybox sleep 1d'
    volumes: ['data:/data']
volumes: {data: }
";

const SENT_FOLDERS: u32 = 200;
const FILES_PER_FOLDER: u32 = 100;

/// A command of `swarmctl`, and the command of another tool that does the same.
struct Job {
    what: &'static str,
    ours: &'static str,
    peer_name: &'static str,
    peer: &'static str,
}

/// Packs the volume while it is in use, and flushes the archive as an export does.
const TAR: &str =
    "tar -cf copy -C $(docker volume inspect -f '{{.Mountpoint}}' bulk_data) .; sync copy";

const JOBS: [Job; 5] = [
    Job {
        what: "cp of 400 MB into a container",
        ours: "swarmctl cp large printer:/data/",
        peer_name: "docker cp",
        peer: "docker cp large bulk-printer-1:/data/",
    },
    Job {
        what: "cp of 400 MB out of a container",
        ours: "swarmctl cp printer:/data/large copy",
        peer_name: "docker cp",
        peer: "docker cp bulk-printer-1:/data/large copy",
    },
    Job {
        what: "volume export --live of 400 MB",
        ours: "swarmctl volume export --live bulk_data --output copy",
        peer_name: "tar",
        peer: TAR,
    },
    Job {
        what: "volume export of 400 MB, which first makes a consistent copy",
        ours: "swarmctl volume export bulk_data --output copy",
        peer_name: "tar",
        peer: TAR,
    },
    Job {
        what: "logs of 200,000 lines",
        ours: "swarmctl logs printer >copy",
        peer_name: "docker logs",
        peer: "docker logs bulk-printer-1 >copy",
    },
];

/// The project on its server.
struct Project<'a> {
    hosts: &'a Hosts,
    folder: &'a Path,
}

pub(crate) fn compare_jobs() {
    with_project(|project| {
        project.time("head -c 400000000 /dev/urandom >large");
        project.time("until swarmctl logs --tail 1 printer | grep -q 200000; do sleep 1; done");

        for job in JOBS {
            let measure_round =
                |_| Round { ours: project.copy(job.ours), peer: project.copy(job.peer) };
            print_median(job.what, job.peer_name, (0..ROUNDS).map(measure_round).collect());
        }
    });
}

pub(crate) fn compare_sent_folder() {
    with_project(|project| {
        project.write_site(0);
        project.time("rsync -a site/ mirror; swarmctl up --wait --send-files");
        project.compare_sent_folder();
    });
}

/// Deploys the project, with one file in its sent folder, for a measurement.
fn with_project(measure: impl FnOnce(&Project<'_>)) {
    let hosts = Hosts::start(1);
    let folder = tempfile::tempdir().expect("a folder");
    let project = Project { hosts: &hosts, folder: folder.path() };
    fs::write(folder.path().join("compose.yml"), FILE).expect("a file");
    project.time("mkdir site; echo index >site/index; swarmctl up --wait --send-files");

    measure(&project);
}

impl Project<'_> {
    /// Returns the seconds that a script takes in the project's folder.
    fn time(&self, script: &str) -> f64 {
        let began = now();
        run(self.hosts, MANAGER, self.folder, script);
        began.elapsed().as_secs_f64()
    }

    /// Times a command that may write the file `copy`. It does not pay for the writes of the command before it.
    fn copy(&self, command: &str) -> f64 {
        self.time("rm -f copy; sync");
        self.time(command)
    }

    /// Gives each file of the sent folder a new content of about 2 kB.
    fn write_site(&self, version: usize) {
        for folder_number in 0..SENT_FOLDERS {
            let folder = self.folder.join(format!("site/{folder_number}"));
            fs::create_dir_all(&folder).expect("a folder");
            for number in 0..FILES_PER_FOLDER {
                let text =
                    format!("file {folder_number}/{number} of version {version}\n").repeat(80);
                fs::write(folder.join(number.to_string()), text).expect("a file");
            }
        }
    }

    /// Changes all files of the sent folder, and compares `up` with `rsync`. Both flush the files to the disk. `up` counts
    /// until the new container has started, because it then only watches that container for some seconds.
    fn compare_sent_folder(&self) {
        let mut rounds = Vec::new();
        let mut outages = Vec::new();
        for version in 1..=ROUNDS {
            self.write_site(version);
            self.time("sync");

            let began = unix_time();
            self.time("swarmctl up --wait --send-files");
            let started = self.last_event("start", began);
            outages.push(started - self.last_event("die", began));

            let peer = self.copy("rsync -a site/ mirror; sync -f mirror");
            rounds.push(Round { ours: started - began, peer });
        }

        print_median("up with 20,000 changed files in a sent folder", "rsync", rounds);
        outages.sort_by(f64::total_cmp);
        println!("its outages in seconds: {outages:.2?}");
    }

    /// Returns the wall time in seconds at which the engine has last had an event for the site's containers.
    fn last_event(&self, event: &str, since: f64) -> f64 {
        let period = format!("--since {since} --until {}", unix_time());
        let filters =
            format!("--filter event={event} --filter label=com.docker.compose.service=site");
        let list = format!("events {period} {filters} --format {{{{.TimeNano}}}}");

        let times = self.hosts.docker(MANAGER, &list);
        let last = times.lines().last().expect("the container was replaced");
        Duration::from_nanos(last.parse().expect("a number")).as_secs_f64()
    }
}
