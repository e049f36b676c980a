//! Runs seeds of the simulation, replays a single one, and shortens one that fails. With a compose file, it reports
//! what that stack survives.

use std::{
    fs,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use mimalloc::MiMalloc;
use rand::{RngExt, rngs::StdRng};
use tests::{
    counts::Total,
    fault_plan::FaultCategory,
    hunt::{Catch, Hunt},
    run::{ClusterSetup, Failure, Report, RunPlan},
    shrink::shrink,
    stories::Story,
    survival::Survival,
    trace::Filter,
};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// How many runs it may take to shorten a plan.
const SHRINK_RUNS_MAX: usize = 300;

/// The flags that concern a plan of faults, which a story does not have.
const FOR_PLANS: [&str; 9] =
    ["loops", "swarm", "networks", "minutes", "faults", "only", "shrink", "record", "check"];

/// How many seeds of a story run by default.
const STORY_SEEDS: u64 = 200;

/// The flags of random runs, which do not apply to the report on a compose file.
const FOR_SEEDS: [&str; 13] = [
    "story", "seeds", "from", "hunt", "minutes", "loops", "swarm", "networks", "faults", "only",
    "shrink", "record", "check",
];

/// Runs simulated clusters in virtual time, injects faults, and checks invariants.
#[derive(Parser)]
#[command(name = "sim", mut_group("stack", |files| files.conflicts_with_all(FOR_SEEDS)))]
struct Options {
    /// Replay this seed.
    #[arg(conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run this number of seeds: 200, or with `--hunt` as many of each setup as time allows.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed: 1, or with `--hunt` a random one.
    #[arg(long, conflicts_with = "seed")]
    from: Option<u64>,
    /// Run random seeds of all setups, or of the given one, for this number of real minutes, and show all
    /// failures by checker.
    #[arg(long, value_name = "MINUTES", conflicts_with = "seed")]
    hunt: Option<u64>,
    /// How long faults are injected in each run, in virtual minutes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    minutes: u64,
    /// Let the leader run the control loops, over agents that run tasks.
    #[arg(long)]
    loops: bool,
    /// The same with machines that have certificates, join by token and change their roles.
    #[arg(long, conflicts_with = "loops")]
    swarm: bool,
    /// As `--loops`, with containers in overlay networks.
    #[arg(long, conflicts_with_all = ["loops", "swarm"])]
    networks: bool,
    /// Run this story instead of a plan of faults.
    #[arg(long, value_enum, conflicts_with_all = FOR_PLANS)]
    story: Option<Story>,
    /// Inject only these kinds of faults.
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<FaultCategory>,
    /// Show what these members or actors do, mailboxes included: `m1` or `m1/core/raft`.
    #[arg(long, value_delimiter = ',', requires = "seed")]
    only: Vec<String>,
    /// Remove faults from a failing seed as long as it still fails.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Print the lines of a file for `--check`.
    #[arg(long, num_args = 1.., conflicts_with_all = ["seed", "check"])]
    record: Vec<u64>,
    /// Compare the traces of a file with those of this build.
    #[arg(long, conflicts_with = "seed")]
    check: Option<String>,
    #[command(flatten)]
    survival: Survival,
}

fn main() -> ExitCode {
    match answer(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            {
                eprintln!("Error: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Does what the flags ask for: a report on a compose file, a timed hunt for failing seeds, a story
/// (a run that draws its faults as it goes), or runs with plans of faults.
fn answer(options: &Options) -> Result<()> {
    if options.survival.is_requested() {
        let report = options.survival.report(options.seed.unwrap_or(1))?;
        print!("{report}");
        return Ok(());
    }

    options.check_faults()?;
    if let Some(minutes) = options.hunt {
        return hunt(options, minutes);
    }
    if let Some(story) = options.story {
        let first_seed = options.seed.or(options.from).unwrap_or(1);
        let seeds = if options.seed.is_some() { 1 } else { options.seeds.unwrap_or(STORY_SEEDS) };
        return run_story(story, first_seed, seeds, Duration::MAX);
    }

    match (options.seed, &options.check) {
        (Some(seed), _) => replay(options, seed),
        (None, Some(file)) => check(file),
        (None, None) if !options.record.is_empty() => record(&options.record),
        (None, None) => run_all(options),
    }
}

impl Options {
    fn family(&self) -> ClusterSetup {
        match (self.loops, self.swarm, self.networks) {
            (true, ..) => ClusterSetup::Loops,
            (_, true, _) => ClusterSetup::Swarm,
            (.., true) => ClusterSetup::Networks,
            (false, false, false) => ClusterSetup::Members,
        }
    }

    fn families(&self) -> Vec<ClusterSetup> {
        use ClusterSetup::{Loops, Members, Networks, Swarm};
        match (self.hunt, self.family()) {
            (Some(_), Members) => vec![Members, Loops, Swarm, Networks],
            (_, family) => vec![family],
        }
    }

    /// Refuses faults that a setup does not have: a run without faults proves nothing.
    fn check_faults(&self) -> Result<()> {
        let is_known =
            |kind: &FaultCategory| self.families().iter().all(|family| family.knows(*kind));
        let unknown = self.faults.iter().find(|kind| !is_known(kind));
        let name =
            |kind: &FaultCategory| kind.to_possible_value().map(|it| it.get_name().to_owned());
        match unknown.and_then(name) {
            Some(name) => anyhow::bail!("--faults {name} does not come up in these runs"),
            None => Ok(()),
        }
    }

    /// Returns the flags with which a user can repeat a seed with the same plan of faults. Each has
    /// a leading space, as in `" --loops --minutes 2"`.
    fn replay_flags(&self, family: ClusterSetup) -> String {
        let mut flags = family.flag().to_owned();
        if self.minutes != 1 {
            flags += &format!(" --minutes {}", self.minutes);
        }
        for kind in self.faults.iter().filter_map(ValueEnum::to_possible_value) {
            flags += &format!(" --faults {}", kind.get_name());
        }
        flags
    }

    /// Returns the stories (runs without a plan of faults) that `--hunt` includes: all stories, or
    /// none if a flag such as `--loops` or `--faults` narrows the hunt to certain plans.
    fn stories(&self) -> &'static [Story] {
        let selects_plans = !self.replay_flags(self.family()).is_empty();
        if selects_plans { &[] } else { Story::value_variants() }
    }

    fn plan(&self, family: ClusterSetup, seed: u64) -> RunPlan {
        let time = Duration::from_secs(60 * self.minutes);
        RunPlan::drawn(family, seed, time, &self.faults)
    }
}

/// Runs one seed and prints its report.
fn replay(options: &Options, seed: u64) -> Result<()> {
    let plan = options.plan(options.family(), seed);
    let (filter, wants_events) =
        (Filter { actors: options.only.clone() }, !options.only.is_empty());
    match plan.attempt(&filter) {
        Ok(report) => {
            if wants_events {
                report.last_events.iter().for_each(|event| println!("{event}"));
            }
            let mut total = Total::default();
            total.add(&report.counts);
            print!("{total}");
            let Report { hash, events, lasted, took, .. } = report;
            println!("seed {seed}: trace {hash:016x}, {events} events, {}", timing(lasted, took));
            ensure!(
                !options.shrink,
                "seed {seed} keeps every promise: there is nothing to shorten"
            );
            Ok(())
        }
        Err(failure) if options.shrink => {
            println!("{} faults: {}", plan.faults.len(), failure.text);
            let shrunk = shrink(&plan, failure, SHRINK_RUNS_MAX);
            println!("{}", shrunk.failure);
            let faults = shrunk.plan.faults.len();
            println!("\n{faults} faults are enough, found in {} runs:\n", shrunk.runs);
            println!("{}", shrunk.scenario());
            anyhow::bail!("seed {seed} has failed")
        }
        Err(failure) => Err(report_failure(seed, &options.replay_flags(plan.family), &failure)),
    }
}

/// Runs a range of seeds until one fails.
fn run_all(options: &Options) -> Result<()> {
    let hunt = Hunt {
        families: options.families(),
        from: options.from.unwrap_or(1),
        seeds: options.seeds.unwrap_or(200),
        time: Duration::MAX,
        stops_at_failure: true,
    };
    let mut catch = run_seeds(options, &hunt);
    match catch.failed.pop() {
        Some(failed) => {
            Err(report_failure(failed.seed, &options.replay_flags(failed.family), &failed.failure))
        }
        None => Ok(()),
    }
}

/// Runs random seeds until time is up, and shows all failures by checker.
fn hunt(options: &Options, minutes: u64) -> Result<()> {
    // Small enough to be typed, and far enough from the last seed.
    let from = options.from.unwrap_or_else(|| rand::make_rng::<StdRng>().random_range(1..1 << 40));
    println!("seeds from {from}");

    let seeds = options.seeds.unwrap_or(u64::MAX);
    let time = Duration::from_secs(60 * minutes);
    if let Some(story) = options.story {
        return run_story(story, from, seeds, time);
    }

    // Each story gets as much time as a setup. A failed story does not end the hunt.
    let stories = options.stories();
    let share = time / (stories.len() + options.families().len()) as u32;
    let story_results: Vec<_> =
        stories.iter().map(|story| run_story(*story, from, seeds, share)).collect();

    let hunt = Hunt {
        families: options.families(),
        from,
        seeds,
        time: time - share * stories.len() as u32,
        stops_at_failure: false,
    };
    let catch = run_seeds(options, &hunt);
    print!("{catch}");
    ensure!(catch.failed.is_empty(), "{} of {} seeds have failed", catch.failed.len(), catch.runs);
    story_results.into_iter().collect()
}

/// Runs a story (a run without a plan of faults) for up to `seeds` seeds, beginning with `from`,
/// until `time` is over. Prints one line for each seed that fails.
fn run_story(story: Story, from: u64, seeds: u64, time: Duration) -> Result<()> {
    let runs = story.hunt(from, seeds, time);
    let flag = format!("--story {story:?}").to_lowercase();
    println!("{} seeds of `sim SEED {flag}`", runs.len());

    let mut failed = 0;
    for (seed, failure) in runs {
        let Some(failure) = failure else { continue };
        println!("  {seed}  {:.200}", failure.lines().next().unwrap_or_default());
        failed += 1;
    }

    ensure!(failed == 0, "{failed} seeds of {flag} have failed");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "how many seeds a minute takes is only printed")]
fn run_seeds(options: &Options, hunt: &Hunt) -> Catch {
    let began = Instant::now();
    let catch = hunt.run(|family, seed| options.plan(family, seed).attempt(&Filter::default()));
    if catch.failed.is_empty() || !hunt.stops_at_failure {
        print!("{}", catch.total);
        let per_minute = catch.runs as f64 / (began.elapsed().as_secs_f64() / 60.0);
        let timing = timing(catch.lasted, catch.took);
        println!("{} seeds, {per_minute:.0} a minute, {timing}", catch.runs);
    }
    catch
}

/// The speed of virtual time.
fn timing(lasted: Duration, took: Duration) -> String {
    let ratio = lasted.as_secs_f64() / took.as_secs_f64().max(1e-9);
    format!("{ratio:.0} virtual seconds per second of a processor")
}

/// Prints a failure and the events before it, and returns the error of the command.
fn report_failure(seed: u64, flags: &str, failure: &Failure) -> anyhow::Error {
    println!("{failure}");
    anyhow::anyhow!("seed {seed} has failed; `just sim {seed}{flags} --shrink` makes it shorter")
}

/// Prints the lines of a file for `--check`.
fn record(seeds: &[u64]) -> Result<()> {
    for seed in seeds {
        println!("{seed}\t{:016x}", trace_of(*seed)?);
    }
    Ok(())
}

/// Compares the traces of a file with those of this build.
fn check(file: &str) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("{file} cannot be read"))?;
    for line in text.lines() {
        let (seed, expected) = line.split_once('\t').context("a line is SEED, a tab, TRACE")?;
        let seed: u64 = seed.parse().with_context(|| format!("{seed:?} is no seed"))?;
        let found = format!("{:016x}", trace_of(seed)?);
        ensure!(found == expected, "seed {seed} has trace {found}, and {file} says {expected}");
        println!("seed {seed}: trace {found} as recorded");
    }
    Ok(())
}

fn trace_of(seed: u64) -> Result<u64> {
    let plan = RunPlan::drawn(ClusterSetup::Members, seed, Duration::from_secs(60), &[]);
    let report = plan.attempt(&Filter::default());
    report.map(|report| report.hash).map_err(|failure| report_failure(seed, "", &failure))
}

#[cfg(test)]
mod options_tests {
    use super::*;

    #[test]
    fn faults_that_do_not_come_up_are_refused() {
        for (line, refused) in [
            ("", None),
            ("--faults exits", Some("exits")),
            ("--loops --faults exits,crash", None),
            ("--loops --faults crash,membership", Some("membership")),
            ("--swarm --faults power-cut,broken-disk", None),
            ("--swarm --faults membership", Some("membership")),
            ("--hunt 1 --faults crash", None),
            ("--hunt 1 --faults crash,exits", Some("exits")),
        ] {
            let words = ["sim"].into_iter().chain(line.split_whitespace());
            let checked = Options::parse_from(words).check_faults();
            let expected =
                refused.map(|name| format!("--faults {name} does not come up in these runs"));
            assert_eq!(checked.err().map(|error| error.to_string()), expected, "{line}");
        }
    }
}

#[cfg(test)]
mod hint_tests {
    use super::*;

    /// After a failure, `sim` prints a command that shortens the plan of faults. The plan depends
    /// on the flags as well as on the seed, so the command must repeat them.
    #[test]
    fn hint_for_shrinking_selects_the_same_plan() {
        let flags = " --networks --minutes 2 --faults crash";
        let options = Options::parse_from(format!("sim 7{flags}").split(' '));
        assert_eq!(options.replay_flags(options.family()), flags);
    }
}
