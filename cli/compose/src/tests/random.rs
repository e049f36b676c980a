//! Seeded properties of the loader, and a fuzzer.
//!
//! `SWARM_FUZZ_SEEDS=1000..200000` runs other seeds than the first ones. With `SWARM_COMPOSE_CASES`, the
//! fuzzer also mutates the files of those cases.

use std::{env, fs, ops::Range, panic, path::Path};

use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedMutRandom, IndexedRandom, SliceRandom},
};

use super::{Folder, objects, service};

/// Keys of a service that can be combined freely.
const KEYS: &[&str] = &[
    "command: sh -c 'echo \"$$A\" ${V:-${W:-é}}'",
    "environment: {A: 1.10, B: , C: '$$', D: \"a\\n\\e\", 'E F': yes}",
    "env_file: [f, {path: f, required: false}]",
    "labels: [a=1, b]",
    "dns: [\n    'a\n    b', # c\n    ]",
    "ports: ['8000-8002:80-82/udp', 9, {target: 1, published: '2', mode: host}]",
    "volumes: ['./a:/a:ro,rshared', 'v:/v:nocopy', {type: tmpfs, target: /t, tmpfs: {mode: 0700}}]",
    "tmpfs: /run:size=1m",
    "networks: {n: {aliases: [x]}, default: }",
    "secrets: [s, {source: s, target: t, mode: 0440}]",
    "healthcheck: {test: 'true', interval: 1m30s, retries: '3'}",
    "deploy: {replicas: 0x10, resources: {limits: {cpus: .5, memory: 1g}}, update_config: {delay: 1s}}",
    "ulimits: {nofile: {soft: 1, hard: 2}, nproc: -1}",
    "extra_hosts: {h: '::1'}",
    "depends_on: {b: {condition: service_healthy}}",
    "extends: b",
    "restart: on-failure:3",
    "security_opt: [no-new-privileges, 'label:disable']",
    "<<: {user: '1000', x-y: [[], {}]}",
];

const REST: &str = "^  b: {image: y}\n^networks: {n: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}\n\
                    ^volumes: {v: }\n^secrets: {s: {file: f}}\n^include: [g]";

/// What the fuzzer inserts.
const TOKENS: &[&str] = &[
    "&a ",
    "*a",
    "<<: ",
    "!reset ",
    "!override ",
    "!!str ",
    "${",
    "}",
    "$",
    ":-",
    ":?",
    "[",
    "]",
    "{",
    ": ",
    ":",
    "- ",
    "\n",
    "\n  ",
    "\t",
    "\r",
    "'",
    "\"",
    "\\",
    "#",
    "|",
    ">",
    "?",
    ",",
    "~",
    "-",
    "=",
    "/",
    "..",
    "0",
    "65535",
    "99999999999999999999",
    "1e999",
    "é",
    "😀",
    "\u{feff}",
    "\u{1b}",
    "\u{85}",
    "\u{ffff}",
    "---\n",
    "null",
];

fn seeds() -> Range<u64> {
    let Ok(text) = env::var("SWARM_FUZZ_SEEDS") else { return 0..1000 };
    let (first, end) = text.split_once("..").expect("FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

fn folder(keys: &[&str]) -> Folder {
    let folder = service(&format!("{}\n{REST}", keys.join("\n")));
    folder
        .with("f", "F='a'\n")
        .with("g", "services: {g: {image: $V}}")
        .with(".env", "V=\"v\" # c\n")
}

fn random_keys(random: &mut StdRng) -> Vec<&'static str> {
    let count = random.random_range(0..=KEYS.len());
    KEYS.sample(random, count).copied().collect()
}

/// Checks that the merged file gives the same objects as its sources.
fn check_round_trip(folder: &Folder) {
    let (stack, merged) = match folder.load() {
        Ok(loaded) => loaded,
        Err(error) => return assert!(!error.contains(char::is_control), "{error:?}"),
    };
    let mut again = folder.clone().with("a.yml", &merged);
    again.options.files.truncate(1);
    let (second, printed) = again.load().unwrap_or_else(|error| panic!("{error}\n{merged}"));
    assert_eq!(objects(&stack), objects(&second), "{merged}");
    assert!(!printed.contains(|one: char| one.is_control() && one != '\n'), "{printed:?}");
}

#[test]
fn order_of_keys_and_their_split_into_files_do_not_matter() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut keys = random_keys(&mut random);
        let whole = folder(&keys);
        check_round_trip(&whole);
        keys.shuffle(&mut random);
        assert_eq!(objects(&folder(&keys).stack()), objects(&whole.stack()), "seed {seed}");
        // A merge sorts volumes, and `extends` looks in its own file.
        let is_movable = |key: &&str| {
            !["volumes", "extends", "env_file"].iter().any(|name| key.starts_with(name))
        };
        let (later, earlier): (Vec<&str>, Vec<&str>) =
            keys.iter().partition(|key| is_movable(key) && random.random());
        if !keys.iter().any(|key| key.starts_with("volumes")) {
            let split = folder(&earlier).then(
                "b.yml",
                format!("services:\n  a:\n    image: x\n    {}", later.join("\n    ")),
            );
            assert_eq!(objects(&split.stack()), objects(&whole.stack()), "seed {seed}");
        }
    }
}

#[test]
fn any_text_survives_as_a_value() {
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let text: String = (0..6).map(|_| *TOKENS.choose(&mut random).unwrap()).collect();
        let folder = service("environment: [A=$V]\ncommand: [$V]").variable("V", &text);
        assert_eq!(folder.container().args, [text], "seed {seed}");
        check_round_trip(&folder);
    }
}

fn collect_files(path: &Path, found: &mut Vec<Vec<u8>>) {
    if path.ends_with("compose.yml") {
        found.push(fs::read(path).unwrap());
    }
    let mut entries: Vec<_> =
        fs::read_dir(path).into_iter().flatten().map(|one| one.unwrap().path()).collect();
    entries.sort();
    entries.iter().for_each(|entry| collect_files(entry, found));
}

fn mutate(bytes: &mut Vec<u8>, random: &mut StdRng) {
    let start = random.random_range(0..=bytes.len());
    let end = bytes.len().min(start + random.random_range(0..12));
    let token = TOKENS.choose(random).unwrap().as_bytes().to_vec();
    let (range, new) = match random.random_range(0..8) {
        0 => (start..end, Vec::new()),
        1 => (start..start, vec![random.random()]),
        2 => (start..end, token),
        3 => {
            let target = random.random_range(0..=bytes.len());
            (target..target, bytes[start..end].to_vec())
        }
        4 => (start..start, format!("\n    {}\n", KEYS.choose(random).unwrap()).into_bytes()),
        _ => (start..start, token),
    };
    bytes.splice(range, new);
}

#[test]
fn mutated_files_give_an_error_or_a_stack_that_can_be_printed() {
    let mut corpus = Vec::new();
    env::var_os("SWARM_COMPOSE_CASES")
        .inspect(|cases| collect_files(Path::new(cases), &mut corpus));
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut folder = folder(&random_keys(&mut random));
        if let Some(text) = corpus.choose(&mut random).filter(|_| seed % 3 == 0) {
            folder = folder.with("a.yml", text);
        } else if seed % 3 == 1 {
            let later = format!(
                "services:\n  a:\n    image: z\n    {}",
                random_keys(&mut random).join("\n    ")
            );
            folder = folder.then("b.yml", later);
        }
        for _ in 0..random.random_range(1..4) {
            let weight = |(name, _): &(String, Vec<u8>)| if name.ends_with(".yml") { 5 } else { 1 };
            mutate(
                &mut folder.files.choose_weighted_mut(&mut random, weight).unwrap().1,
                &mut random,
            );
        }
        assert!(panic::catch_unwind(|| check_round_trip(&folder)).is_ok(), "seed {seed}");
    }
}
