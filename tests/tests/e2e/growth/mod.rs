//! The soak of deployments: deploys one project again and again on a manager and a worker, and checks that their
//! memory, files and objects level off. `docs/internals/growth.md` is its manual.

mod sample;

use std::{env, fs, ops::RangeInclusive, path::Path};

use tempfile::TempDir;

use self::sample::{Quantity, Sample};
use crate::{
    daemon::{Daemon, NO_ENGINE, Place, eventually, swarmctl},
    swarm::Swarm,
};

/// The variable with the number of deployments.
const COUNT_VARIABLE: &str = "SWARM_SOAK_DEPLOYMENTS";

/// The shortest run. Its first two thirds fill the histories of the stack and its services.
const DEPLOYMENTS_MIN: usize = 18;

/// The shortest run that judges sizes. They rise and fall with the snapshots, so each third must contain one.
const DEPLOYMENTS_FOR_SIZES: usize = 2_000;

const SAMPLES_MAX: usize = 100;

/// How many versions of the sent file remain. Rollbacks need one for each of ten revisions. The history of the service,
/// its last stable spec and the last good revision can each name one more.
const KEPT_VERSIONS: RangeInclusive<usize> = 10..=13;

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn deployments_leave_nothing_behind() {
    let count = env::var(COUNT_VARIABLE)
        .map_or(DEPLOYMENTS_MIN, |text| text.parse().expect("a number of deployments"));
    assert!(count >= DEPLOYMENTS_MIN, "the soak needs at least {DEPLOYMENTS_MIN} deployments");

    let swarm = Swarm::of(1);
    let manager = &swarm.managers[0];
    let worker = swarm.worker(Place { metrics: true, ..Place::here("w1") });

    let samples = deploy_and_sample(manager, &worker, count);

    let secrets = manager.swarmctl("secret ls --format {{.Name}}");
    let versions_of = |name: &str| secrets.lines().filter(|line| line.starts_with(name)).count();
    assert!(KEPT_VERSIONS.contains(&versions_of("soak_index-html")), "the sent file: {secrets}");
    assert_eq!(versions_of("soak_key"), 2, "a declared secret keeps its versions: {secrets}");

    let (earlier, last_third) = samples.split_at(samples.len() * 2 / 3);
    let level = Sample::peak(earlier);

    // A busy node may still be removing the last tasks.
    let check_present = |quantities: &[Quantity]| {
        eventually("counts that have levelled off", || {
            Sample::take(manager, &worker).check_within(&level, quantities)
        });
    };
    check_present(&[Quantity::Objects, Quantity::Files]);

    if count >= DEPLOYMENTS_FOR_SIZES {
        check_present(&[Quantity::Descriptors, Quantity::Series]);

        let sizes = [Quantity::Memory, Quantity::RaftFolder, Quantity::WorkerFolder];
        Sample::peak(last_third).check_within(&level, &sizes).expect("sizes level off");
    }
}

/// Makes `count` deployments, and returns the samples that it has taken and printed at equal intervals.
fn deploy_and_sample(manager: &Daemon, worker: &Daemon, count: usize) -> Vec<Sample> {
    let folder = TempDir::new().expect("a temporary folder");
    let interval = count.div_ceil(SAMPLES_MAX);

    let mut samples = Vec::new();
    for number in 1..=count {
        deploy(manager, folder.path(), number);

        if number.is_multiple_of(interval) {
            let sample = Sample::take(manager, worker);
            eprintln!("{number:>5}{sample}");
            samples.push(sample);
        }
    }
    samples
}

/// Deploys another version of the project, and waits until its processes have started. Each creates a file, which
/// shows that seconds before `up` would call it stable.
fn deploy(manager: &Daemon, folder: &Path, number: usize) {
    let project = include_str!("compose.template")
        .replace("$FOLDER", &folder.display().to_string())
        .replace("$NUMBER", &number.to_string());
    fs::write(folder.join("compose.yaml"), project).expect("the folder is writable");
    fs::write(folder.join("index.html"), number.to_string()).expect("the folder is writable");
    let key = if number == 1 { "first" } else { "later" };
    fs::write(folder.join("key"), key).expect("the folder is writable");

    let words = ["up", "--detach", "--prune", "--send-files", "--resolve-image=never"];
    let output = swarmctl(&manager.socket(), &words)
        .current_dir(folder)
        .env("DOCKER_CONFIG", folder)
        .env("DOCKER_HOST", NO_ENGINE)
        // Starting `docker` to inspect the image would cost more than the deployment.
        .env("PATH", folder)
        .output()
        .expect("swarmctl starts");
    assert!(output.status.success(), "deployment {number}: {output:?}");

    for service in ["updated", "new"] {
        let file = folder.join(format!("{service}-{number}"));
        eventually(&format!("the start of `{service}` in deployment {number}"), || {
            fs::remove_file(&file).map_err(|error| error.to_string())
        });
    }
}
