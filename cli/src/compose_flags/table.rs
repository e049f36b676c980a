//! The declarations of those flags.

/// The command of the flags that precede all commands.
pub(super) const TOP_LEVEL: &str = "swarmctl";

pub(super) struct ComposeFlag {
    pub(super) name: &'static str,
    pub(super) commands: &'static [&'static str],
    pub(super) letter: Option<char>,
    pub(super) has_value: bool,
    /// The nearest way, if the flag is refused.
    pub(super) remedy: Option<&'static str>,
}

const fn accepted(name: &'static str, commands: &'static [&'static str]) -> ComposeFlag {
    ComposeFlag { name, commands, letter: None, has_value: false, remedy: None }
}

const fn refused(
    name: &'static str,
    commands: &'static [&'static str],
    remedy: &'static str,
) -> ComposeFlag {
    ComposeFlag { remedy: Some(remedy), ..accepted(name, commands) }
}

impl ComposeFlag {
    const fn with_value(self) -> Self {
        Self { has_value: true, ..self }
    }

    const fn with_letter(self, letter: char) -> Self {
        Self { letter: Some(letter), ..self }
    }
}

const USE_BUILDX: &str = "use `docker buildx build`";
const USE_IMAGES: &str = "`up` pins the digests, and `swarmctl images` lists them";

const CHANGING_COMMANDS: &[&str] = &[
    TOP_LEVEL, "build", "config", "cp", "down", "exec", "kill", "pull", "push", "restart", "rm",
    "run", "scale", "start", "stop", "wait",
];
const READING_COMMANDS: &[&str] =
    &["events", "images", "logs", "ls", "port", "ps", "stats", "top", "version", "volumes"];

pub(super) const FLAGS: &[ComposeFlag] = &[
    // These change only how Compose shows its progress and its attached logs.
    accepted("ansi", &[TOP_LEVEL]).with_value(),
    accepted("menu", &["up"]),
    accepted("no-color", &["logs", "up"]),
    accepted("no-log-prefix", &["up"]),
    accepted("progress", &[TOP_LEVEL, "build"]).with_value(),
    accepted("quiet-pull", &["create", "run", "up"]),
    accepted("timestamps", &["up"]),
    accepted("verbose", &[TOP_LEVEL]),
    // These ask for what happens anyway.
    accepted("compatibility", &[TOP_LEVEL]),
    accepted("dry-run", READING_COMMANDS),
    accepted("ignore-buildable", &["pull"]),
    accepted("no-trunc", &["stats"]),
    accepted("parallel", &[TOP_LEVEL]).with_value(),
    accepted("wait", &["start"]),
    // Without the effect of these, a script would go wrong.
    refused("all", &["stats"], "`swarmctl ps --all` lists the stopped tasks").with_letter('a'),
    refused(
        "all-resources",
        &[TOP_LEVEL],
        "use `swarmctl network create`; a volume is created by its first task",
    ),
    refused("check", &["build"], USE_BUILDX),
    refused("detach", &["exec"], "use `swarmctl run --detach`, or start the command with `setsid`")
        .with_letter('d'),
    refused("dry-run", CHANGING_COMMANDS, "only `swarmctl up --dry-run` shows a plan"),
    refused("format", &["version"], "use --short").with_letter('f').with_value(),
    refused("json", &["events"], "use --format json"),
    refused("lock-image-digests", &["config"], USE_IMAGES),
    refused(
        "no-path-resolution",
        &["config"],
        "choose the folder of the paths with --project-directory",
    ),
    refused("print", &["build"], "use `swarmctl config --format json`"),
    refused("privileged", &["exec"], "use `swarmctl run --cap-add ALL`"),
    refused("provenance", &["build"], USE_BUILDX).with_value(),
    refused("resolve-image-digests", &["config"], USE_IMAGES),
    refused("sbom", &["build"], USE_BUILDX).with_value(),
    refused("until", &["events"], "without --follow, the events end at the present").with_value(),
    refused("watch", &["up"], "run `swarmctl up` after each change").with_letter('w'),
    refused(
        "yes",
        &["create", "up"],
        "leave it out; to recreate a changed volume, run `swarmctl down -v SERVICE` first",
    )
    .with_letter('y'),
];
