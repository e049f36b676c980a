//! Rules for dependencies that `cargo deny` cannot check: which crate may depend on which, what the crates
//! without I/O may reach, and, because CI has no internet, known advisories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::OnceLock,
};

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package, PackageId, semver};
use serde::Deserialize;

use crate::{assert_none, root};

#[derive(Deserialize)]
struct Deny {
    advisories: Advisories,
}

#[derive(Deserialize)]
struct Advisories {
    ignore: Vec<Ignored>,
}

#[derive(Deserialize)]
struct Ignored {
    id: String,
    reason: String,
}

/// Crates that use sockets, files, TLS, databases or engines. `node` may depend on them; `actors` and
/// `protocol` must not, not even indirectly.
const WORLD: &[&str] = &[
    "bollard",
    "h2",
    "hyper",
    "mio",
    "nix",
    "rcgen",
    "ring",
    "rustix",
    "rustls",
    "sled",
    "socket2",
    "tokio-rustls",
];

/// Features of tokio and tonic that use sockets, files, processes or signals.
const WORLD_FEATURES: &[&str] = &[
    "channel",
    "fs",
    "full",
    "io-std",
    "net",
    "process",
    "router",
    "server",
    "signal",
    "transport",
];

/// Crates that perform I/O only with some features. Cargo unifies features over the whole workspace, so only
/// the features in our own manifests are checked.
const BY_FEATURE: &[&str] = &["tokio", "tonic"];

/// The crates of the workspace that each one may use, beside `protocol`. `ARCHITECTURE.md` draws them.
const ARROWS: &[(&str, &[&str])] = &[
    ("protocol", &[]),
    ("backup", &[]),
    ("logins", &[]),
    ("rollout", &["logins"]),
    ("problems", &["rollout"]),
    ("project-plan", &["rollout"]),
    ("actors-runtime", &[]),
    ("actors-agent", &["actors-runtime"]),
    ("actors-state", &["actors-runtime"]),
    ("actors-security", &["actors-runtime", "actors-state", "logins"]),
    ("actors-placement", &["actors-runtime", "actors-state", "project-plan", "rollout"]),
    ("actors-loops", &["actors-placement", "actors-runtime", "actors-state", "rollout"]),
    ("actors-sessions", &["actors-agent", "actors-placement", "actors-runtime", "actors-state"]),
    ("actors-control", &["actors-*", "rollout"]),
    ("actors-stacks", &["actors-*", "project-plan", "rollout"]),
    ("actors-local-volumes", &["actors-*", "project-plan", "rollout"]),
    ("actors-backups", &["actors-*", "rollout"]),
    ("actors-migrations", &["actors-loops", "actors-placement", "actors-runtime", "actors-state"]),
    ("actors-manager", &["actors-*", "problems", "project-plan", "rollout"]),
    ("actors", &["actors-*"]),
    ("network", &["actors-agent", "actors-runtime", "node-os"]),
    ("node-os", &["actors-runtime"]),
    ("node-backup-import", &["actors-state", "backup", "node-os"]),
    ("node-images", &["node-os"]),
    ("node-restic", &["backup", "node-os"]),
    ("node-shim", &["node-os"]),
    ("node-ingress", &["actors-agent", "actors-runtime", "network", "node-os", "node-proxy"]),
    ("node-proxy", &["node-os"]),
    ("node-acme", &["actors-*", "network", "node-os"]),
    ("node-webhooks", &["actors-*", "node-os"]),
    ("node-csi", &["actors-agent", "actors-runtime", "node-os"]),
    ("node-task-inputs", &["actors-agent", "node-os"]),
    ("node-processes", &["actors-*", "node-ingress", "node-os", "node-shim", "node-task-inputs"]),
    (
        "node-containers",
        &[
            "actors-*",
            "logins",
            "network",
            "node-images",
            "node-os",
            "node-shim",
            "node-task-inputs",
        ],
    ),
    (
        "node-executor",
        &[
            "actors-*",
            "network",
            "node-containers",
            "node-csi",
            "node-os",
            "node-processes",
            "node-restic",
        ],
    ),
    ("node-transport", &["actors-*", "node-os"]),
    ("node-api", &["actors-*", "node-images", "node-os", "node-transport", "rollout"]),
    (
        "node-docker-api",
        &[
            "actors-runtime",
            "logins",
            "network",
            "node-containers",
            "node-os",
            "node-processes",
            "swarm-client",
        ],
    ),
    ("node-daemon", &["actors-*", "backup", "network", "node-*"]),
    ("node-tools", &["actors-*", "network", "node-*", "swarm-*"]),
    ("swarmd", &["actors*", "network", "node-*"]),
    ("compose", &["rollout"]),
    ("swarm-client", &["compose", "problems", "rollout"]),
    ("swarm-ui", &["swarm-client"]),
    ("swarmctl", &["backup", "compose", "logins", "rollout", "swarm-*"]),
    (
        "tests",
        &[
            "actors",
            "backup",
            "compose",
            "network",
            "node-containers",
            "project-plan",
            "rollout",
            "swarm-client",
            "swarmd",
        ],
    ),
];

/// Upward dependencies of tests that make their changes through the control API.
const TEST_ARROWS: &[(&str, &str)] = &[
    ("compose", "project-plan"),
    ("node-containers", "project-plan"),
    ("node-containers", "rollout"),
    ("actors-loops", "actors-manager"),
    ("actors-security", "actors-manager"),
];

/// Returns cargo's description of the workspace, which all tests share.
pub(crate) fn metadata() -> &'static Metadata {
    static METADATA: OnceLock<Metadata> = OnceLock::new();
    METADATA.get_or_init(ask_cargo)
}

fn ask_cargo() -> Metadata {
    MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .other_options(["--locked".into(), "--filter-platform".into(), host()])
        .exec()
        .expect("cargo metadata runs in the workspace")
}

/// The platform that the project is built for; crates for other platforms are never compiled.
fn host() -> String {
    format!("{}-unknown-linux-gnu", std::env::consts::ARCH)
}

/// Every package that the workspace builds, including tests and build scripts.
fn packages(metadata: &Metadata) -> Vec<&Package> {
    let resolve = metadata.resolve.as_ref().expect("metadata was asked with dependencies");
    let built: BTreeSet<_> = resolve.nodes.iter().map(|node| &node.id).collect();
    metadata.packages.iter().filter(|package| built.contains(&package.id)).collect()
}

#[test]
fn known_advisories_are_named_with_a_reason() {
    let metadata = metadata();
    let text = fs::read_to_string(root().join("deny.toml")).expect("deny.toml is readable");
    let deny: Deny = toml::from_str(&text).expect("deny.toml has the expected form");
    let ignored = deny.advisories.ignore;
    let table = fs::read_to_string(root().join("tests/data/advisories.tsv"))
        .expect("the table of advisories is readable");
    let mut complaints = Vec::new();
    let mut used = BTreeSet::new();
    for row in table.lines().skip(1) {
        let [name, affected, id, what] = row.split('\t').collect::<Vec<_>>()[..] else {
            complaints.push(format!("malformed row: {row}"));
            continue;
        };
        let affected = semver::VersionReq::parse(affected).expect("a version requirement");
        for package in packages(metadata) {
            if package.name != name || !affected.matches(&package.version) {
                continue;
            }
            match ignored.iter().find(|entry| entry.id == id) {
                Some(entry) if !entry.reason.is_empty() => drop(used.insert(id.to_owned())),
                _ => complaints.push(format!("{name} {}: {id}, {what}", package.version)),
            }
        }
    }
    let stale = ignored.iter().filter(|entry| !used.contains(&entry.id));
    complaints.extend(stale.map(|entry| format!("{} is ignored but matches nothing", entry.id)));
    assert_none("advisories", &complaints);
}

#[test]
fn crates_depend_only_on_allowed_crates() {
    let allowed = BTreeMap::from_iter(ARROWS.iter().copied());
    let metadata = metadata();
    let mut complaints = Vec::new();
    for package in metadata.workspace_packages() {
        let name = package.name.as_str();
        let allowed = allowed.get(name).expect("a crate without a place");
        for dependency in package.dependencies.iter().filter(|dependency| dependency.path.is_some())
        {
            let other = dependency.name.as_str();
            let is_listed = |entry: &&str| match entry.strip_suffix('*') {
                Some(prefix) => other.starts_with(prefix),
                None => *entry == other,
            };
            let is_for_tests = dependency.kind == DependencyKind::Development
                && TEST_ARROWS.contains(&(name, other));
            if !allowed.iter().chain(&["protocol"]).any(is_listed) && !is_for_tests {
                complaints.push(format!("{name} must not depend on {other}"));
            }
        }
    }
    assert_none("arrows", &complaints);
}

/// `cargo install --git URL swarmd swarmctl` names packages, and installs their binaries.
#[test]
fn packages_are_named_after_their_binaries() {
    let metadata = metadata();
    let packages = metadata.workspace_packages();
    for name in ["swarmd", "swarmctl"] {
        let package = packages.iter().find(|package| package.name == name);
        let targets = &package.expect("a package of that name").targets;
        let binaries: Vec<_> = targets.iter().filter(|target| target.is_bin()).collect();
        assert!(matches!(binaries[..], [binary] if binary.name == name), "{name}: {binaries:?}");
    }
}

/// `cargo install --git` ignores `.cargo/config.toml`, so its command must repeat the settings of the allocator.
#[test]
fn install_commands_configure_the_allocator() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect(path);
    let config = read(".cargo/config.toml");
    let defines = config.lines().find_map(|line| line.strip_prefix("MIMALLOC_DEFINES = "));
    let assignment = format!("MIMALLOC_DEFINES={}", defines.expect("settings of the allocator"));

    for page in ["docs/start/install.md", "docs/start/tutorial.md"] {
        assert!(read(page).contains(&assignment), "{page} lacks {assignment}");
    }
}

#[test]
fn actors_and_protocol_perform_no_io() {
    let metadata = metadata();
    let mut complaints = Vec::new();
    let is_pure =
        |package: &&Package| package.name == "protocol" || package.name.starts_with("actors");
    for package in metadata.workspace_packages().into_iter().filter(is_pure) {
        let name = &package.name;
        for (path, found) in closure(metadata, &package.id) {
            if WORLD.contains(&found.as_str()) {
                complaints.push(format!("{name} reaches {found} by {path}"));
            }
        }
        for dependency in &package.dependencies {
            let reaches = |feature: &String| WORLD_FEATURES.contains(&feature.as_str());
            if dependency.kind == DependencyKind::Normal && dependency.features.iter().any(reaches)
            {
                complaints.push(format!("{name} asks for {:?}", dependency.features));
            }
        }
    }
    assert_none("the pure crates", &complaints);
}

/// Returns the direct and indirect normal dependencies of a crate, each with the path to it.
fn closure(metadata: &Metadata, from: &PackageId) -> Vec<(String, String)> {
    let resolve = metadata.resolve.as_ref().expect("metadata was asked with dependencies");
    let nodes: BTreeMap<_, _> = resolve.nodes.iter().map(|node| (&node.id, node)).collect();
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![(from.clone(), String::new())];
    while let Some((id, path)) = open.pop() {
        for dependency in &nodes[&id].deps {
            let normal =
                dependency.dep_kinds.iter().any(|kind| kind.kind == DependencyKind::Normal);
            let name = metadata[&dependency.pkg].name.to_string();
            if !normal || !seen.insert(dependency.pkg.clone()) {
                continue;
            }
            let path = format!("{path}/{name}");
            found.push((path.clone(), name.clone()));
            if !BY_FEATURE.contains(&name.as_str()) {
                open.push((dependency.pkg.clone(), path));
            }
        }
    }
    found
}
