//! Which program a node or a client runs, and whether this release works with it (`docs/internals/design/releases.md`).
//!
//! Our peers are Docker, SwarmKit, and the daemons of the previous release during a rolling upgrade.

use std::fmt;

use crate::{
    objects,
    wire::{self, NodeDescription, NodeRole, node_spec::Availability},
};

const VERSION_LABEL: &str = "swarm.version";
const FEATURES_LABEL: &str = "swarm.features";

/// The type of the plugins that only `swarmd` reports.
const RUNTIME: &str = "Runtime";

/// The metadata key under which a manager that joins sends the [`FEATURES`]. It may have no description yet.
pub const FEATURES_KEY: &str = "swarm-features";

/// The metadata key under which a manager that joins sends its release, from 0.7 on.
pub const RELEASE_KEY: &str = "swarm-release";

/// What release 0.6 reports about itself. A leader of that release withholds tasks and restart permits from a node
/// that reports less.
pub const FEATURES: &str = "acme,acme-ca,acme-email,allow-overlap,autoscale,canary,compose-commands,\
    container-options,encrypt-networks,exec-settings,folder-places,http,http-access-log,http-nodes,\
    http-options,http-ports,http-proxy-protocol,http-task-tls,http-trusted-proxies,images,\
    lasting-containers,merged-folders,network-of,node-objects,paused-backups,plans,problems,\
    project-commands,project-paths,publish-ipv6,reruns,run-streams,schedule,sent-folders,singleton,\
    stacks,sticky,unhealthy";

/// The user agent of `swarmctl`. Its first word tells a leader of release 0.6 that the client knows all settings.
pub const USER_AGENT: &str = concat!("swarm-settings/5 swarmctl/", env!("CARGO_PKG_VERSION"));

/// The numbers of a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u64,
    minor: u64,
    patch: u64,
}

/// How a release relates to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseAge {
    /// It is older than the previous release, so the two cannot run in one cluster.
    Retired,
    Previous,
    /// It differs at most in its last number, or is newer.
    Current,
}

impl Release {
    /// Returns the release of this program.
    pub fn own() -> Self {
        Self::of(env!("CARGO_PKG_VERSION"))
    }

    /// Reads a text such as `0.6.0`. Any other text counts as older than all releases.
    pub fn of(number: &str) -> Self {
        match semver::Version::parse(number) {
            Ok(semver::Version { major, minor, patch, .. }) => Self { major, minor, patch },
            Err(_) => Self::default(),
        }
    }

    /// Returns how old this release is, as seen from another one.
    pub fn age_for(self, other: Self) -> ReleaseAge {
        if (self.major, self.minor) >= (other.major, other.minor) {
            ReleaseAge::Current
        } else if (self.major, self.minor + 1) == (other.major, other.minor) {
            ReleaseAge::Previous
        } else {
            ReleaseAge::Retired
        }
    }

    /// Returns the first release to which this one can be upgraded while it runs.
    #[must_use]
    pub fn next(self) -> Self {
        Self { major: self.major, minor: self.minor + 1, patch: 0 }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(text, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// What a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeProgram {
    /// The node has not described itself yet.
    Unknown,
    /// A Docker engine, or SwarmKit's own daemon.
    Docker,
    Swarmd(ReleaseAge),
}

impl NodeProgram {
    /// A `swarmd` that is too old for this cluster. It keeps its connection and its tasks, and gets nothing new.
    pub const RETIRED: Self = Self::Swarmd(ReleaseAge::Retired);

    /// Returns the program of a manager that joins, from its metadata [`RELEASE_KEY`] and [`FEATURES_KEY`].
    pub fn of_joining_manager(release: Option<&str>, features: Option<&str>) -> Self {
        if let Some(number) = release {
            return Self::Swarmd(Release::of(number).age_for(Release::own()));
        }

        let Some(features) = features else { return Self::Docker };
        let is_sent = |feature: &str| features.split(',').any(|sent| sent == feature);

        if FEATURES.split(',').all(is_sent) {
            Self::Swarmd(ReleaseAge::Previous)
        } else {
            Self::RETIRED
        }
    }

    /// Whether the store must keep the forms of the previous release while this node is a manager. Docker reads neither form.
    pub fn delays_upgrade(self) -> bool {
        match self {
            Self::Unknown | Self::Swarmd(ReleaseAge::Previous | ReleaseAge::Retired) => true,
            Self::Docker | Self::Swarmd(ReleaseAge::Current) => false,
        }
    }

    /// Whether the node runs `swarmd`, of any release.
    pub fn is_swarmd(self) -> bool {
        matches!(self, Self::Swarmd(_))
    }

    /// Whether the node knows the settings and calls that we have added to SwarmKit's, up to the previous release.
    pub fn has_extensions(self) -> bool {
        self.check_extensions().is_ok()
    }

    /// The same as [`Self::has_extensions`]. The error says why not, as a clause about the node.
    pub fn check_extensions(self) -> Result<(), &'static str> {
        match self {
            Self::Unknown => Err("it has not reported to the leader yet"),
            Self::Docker => Err("it is a Docker engine"),
            Self::Swarmd(ReleaseAge::Retired) => Err("its swarmd is too old, so upgrade it"),
            Self::Swarmd(ReleaseAge::Previous | ReleaseAge::Current) => Ok(()),
        }
    }
}

/// What the client of a call runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProgram {
    /// `swarmctl` of this release or a later one, which knows all settings.
    Swarmctl,
    /// `swarmctl` of an earlier release, which may only read.
    OldSwarmctl,
    /// Any other client, such as Docker's. It knows only SwarmKit's fields.
    Other,
}

impl ClientProgram {
    /// Reads the user agent of a call. Our managers append to it when they forward the call. A Docker manager replaces
    /// it, and also drops our settings, so the call rightly counts as that of another client.
    pub fn of(user_agent: &str) -> Self {
        let value_of = |name| user_agent.split(' ').find_map(|word| word.strip_prefix(name));
        // No `swarmctl` has sent the number 1, but users' own programs do.
        if value_of("swarm-settings/").is_none_or(|number| number == "1") {
            return Self::Other;
        }

        match Release::of(value_of("swarmctl/").unwrap_or_default()).age_for(Release::own()) {
            ReleaseAge::Current => Self::Swarmctl,
            ReleaseAge::Previous | ReleaseAge::Retired => Self::OldSwarmctl,
        }
    }
}

impl NodeDescription {
    /// Returns the least that a node says if it runs this release of `swarmd` with containers.
    pub fn of_swarmd(release: Release) -> Self {
        let runtime = wire::PluginDescription { r#type: RUNTIME.into(), name: "docker".into() };
        let engine = wire::EngineDescription { plugins: vec![runtime], ..Default::default() };

        let mut description = Self { engine: Some(engine), ..Self::default() };
        description.set_version(&release.to_string());
        description
    }

    /// Adds this release as engine labels. A leader of Docker stores labels, but would drop a new field.
    pub fn set_own_version(&mut self) {
        self.set_version(env!("CARGO_PKG_VERSION"));
    }

    /// The same for any release, such as `0.6.0`.
    pub fn set_version(&mut self, number: &str) {
        let labels = &mut self.engine.get_or_insert_default().labels;
        labels.insert(VERSION_LABEL.to_owned(), number.to_owned());
        labels.insert(FEATURES_LABEL.to_owned(), FEATURES.to_owned());
    }

    /// Returns the value of an engine label of the node.
    pub(crate) fn engine_label(&self, key: &str) -> Option<&str> {
        self.engine.as_ref()?.labels.get(key).map(String::as_str)
    }

    /// Returns the release of the node's `swarmd`.
    pub fn release(&self) -> Release {
        Release::of(self.engine_label(VERSION_LABEL).unwrap_or_default())
    }

    pub fn program(&self) -> NodeProgram {
        if self.engine.is_none() {
            NodeProgram::Unknown
        } else if self.is_engine() {
            NodeProgram::Docker
        } else {
            NodeProgram::Swarmd(self.release().age_for(Release::own()))
        }
    }

    /// Whether the node is a Docker engine or SwarmKit's own daemon. Only nodes of this project
    /// name a runtime among their plugins.
    pub fn is_engine(&self) -> bool {
        let Some(engine) = &self.engine else { return false };
        engine.plugins.iter().all(|plugin| plugin.r#type != RUNTIME)
    }

    /// Returns the program of the node and its version, for people; empty if they are unknown.
    pub fn version(&self) -> String {
        let Some(engine) = &self.engine else { return String::new() };
        if self.is_engine() {
            return format!("Docker {}", engine.engine_version);
        }

        match engine.labels.get(VERSION_LABEL) {
            Some(version) => format!("swarmd {version}"),
            None => "swarmd".to_owned(),
        }
    }
}

impl wire::Node {
    pub fn program(&self) -> NodeProgram {
        self.description.as_ref().map_or(NodeProgram::Unknown, NodeDescription::program)
    }

    /// Whether this node runs Docker or SwarmKit, and is or becomes a manager. As the leader, it would drop our settings.
    pub fn is_docker_manager(&self) -> bool {
        let desired_role = self.spec.as_ref().map_or(self.role, |spec| spec.desired_role);
        is_docker_manager(self.description.as_ref(), [self.role, desired_role])
    }
}

impl objects::Node {
    pub fn program(&self) -> NodeProgram {
        self.description.as_ref().map_or(NodeProgram::Unknown, |own| own.program())
    }

    /// Whether the node runs a `swarmd` that is too old for this cluster. Like a paused node, it only keeps its tasks.
    pub fn is_retired(&self) -> bool {
        self.program() == NodeProgram::RETIRED
    }

    /// Whether the node's availability and its release allow new tasks, whatever its state.
    pub fn accepts_new_tasks(&self) -> bool {
        self.spec.availability() == Availability::Active && !self.is_retired()
    }

    /// The same as [`wire::Node::is_docker_manager`].
    pub fn is_docker_manager(&self) -> bool {
        is_docker_manager(self.description.as_deref(), [self.role, self.spec.desired_role])
    }
}

fn is_docker_manager(
    description: Option<&NodeDescription>,
    present_and_desired_role: [i32; 2],
) -> bool {
    present_and_desired_role.contains(&NodeRole::Manager.into())
        && description.is_some_and(NodeDescription::is_engine)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_release_before_is_a_peer() {
        for (number, age) in [
            ("", ReleaseAge::Retired),
            ("0.8.9", ReleaseAge::Retired),
            ("0.9.1", ReleaseAge::Previous),
            ("0.10.0", ReleaseAge::Current),
            ("1.0.0", ReleaseAge::Current),
        ] {
            assert_eq!(Release::of(number).age_for(Release::of("0.10.2")), age, "{number}");
        }
    }

    /// When this fails, delete what exists for 0.6: [`FEATURES`], each use of [`ReleaseAge::Previous`] outside this file,
    /// and the code that writes its forms while a cluster is not upgraded.
    #[test]
    fn previous_release_is_0_6() {
        assert_eq!(Release::of("0.6.0").age_for(Release::own()), ReleaseAge::Previous);
    }

    #[test]
    fn client_is_known_by_its_user_agent_also_after_forwarding() {
        for (user_agent, program) in [
            (format!("{USER_AGENT} tonic/0.14 tonic/0.14"), ClientProgram::Swarmctl),
            ("swarm-settings/5 tonic/0.14".to_owned(), ClientProgram::OldSwarmctl),
            ("swarm-settings/5 swarmctl/0.6.0".to_owned(), ClientProgram::OldSwarmctl),
            ("grpc-go/1.6 tonic/0.14".to_owned(), ClientProgram::Other),
            ("tonic/0.14".to_owned(), ClientProgram::Other),
            ("swarm-settings/1 grpc-python/1.6".to_owned(), ClientProgram::Other),
        ] {
            assert_eq!(ClientProgram::of(&user_agent), program, "{user_agent}");
        }
    }

    #[test]
    fn joining_manager_needs_all_features_of_the_previous_release() {
        assert!(NodeProgram::of_joining_manager(None, Some(FEATURES)).has_extensions());
        assert_eq!(
            NodeProgram::of_joining_manager(None, Some("http,stacks")),
            NodeProgram::RETIRED
        );
        assert_eq!(NodeProgram::of_joining_manager(None, None), NodeProgram::Docker);
    }

    #[test]
    fn joining_manager_is_current_only_if_it_says_so() {
        let program = |release| NodeProgram::of_joining_manager(release, Some(FEATURES));

        assert!(program(None).delays_upgrade());
        assert!(!program(Some(env!("CARGO_PKG_VERSION"))).delays_upgrade());
    }
}
