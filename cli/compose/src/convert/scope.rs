//! The names and labels of a stack's objects, and which of them its services use. Also collects the warnings and
//! refusals about keys that cannot be applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use protocol::wire::Annotations;

pub use rollout::NAMESPACE_LABEL;

use crate::{
    context::Context,
    diagnostic::{Diagnostic, Place, Result, suggestion},
    tree::{Field, Mapping, Node},
};

/// The maximum length of the name of a service or network.
const NAME_BYTES_MAX: usize = 63;
/// The maximum length of the name of a secret or config.
pub const PAYLOAD_NAME_BYTES_MAX: usize = 64;
/// The maximum length of the name of a stack. That of a service adds `_` and at least one letter.
const STACK_NAME_BYTES_MAX: usize = NAME_BYTES_MAX - 2;

/// Checks that a stack's name can begin the names of its objects. As a filter, an empty one would
/// match every stack.
pub(super) fn check_stack_name(name: &str, root: &Node) -> Result<()> {
    let is_word = |one: char| one.is_ascii_alphanumeric();
    let is_valid =
        name.starts_with(is_word) && name.chars().all(|one| is_word(one) || "-_".contains(one));
    if is_valid && name.len() <= STACK_NAME_BYTES_MAX {
        return Ok(());
    }
    let own = root.get("name").filter(|own| own.as_text() == Some(name));
    let place = own.map_or_else(|| Place::file(&root.place.file), |own| own.place.clone());
    Err(place.diagnostic(format!(
        "invalid stack name \"{name}\": use 1 to {STACK_NAME_BYTES_MAX} letters, digits, - and _, \
         and begin with a letter or digit"
    )))
}

/// The state of converting one stack.
pub(super) struct StackScope<'s, 'r> {
    pub(super) name: &'s str,
    pub(super) root: &'s Node,
    /// The services that are not in `root`.
    pub(super) inactive: &'s Mapping,
    pub(super) context: Context<'r>,
    pub(super) refusals: BTreeSet<Diagnostic>,
    pub(super) builds: BTreeMap<String, super::Declared<super::Build>>,
    pub(super) external_volumes: BTreeMap<String, Place>,
    pub(super) expected_internal: BTreeMap<String, Place>,
    pub(super) pulled_always: BTreeSet<String>,
    pub(super) relative_sources: BTreeMap<String, String>,
    /// The section and the key of every object that a service refers to.
    used: BTreeSet<(&'static str, String)>,
    /// The section and the full name of every object to create.
    taken: BTreeSet<(&'static str, String)>,
}

/// A network, volume, secret or config of the top level.
pub(super) struct Definition<'s> {
    /// Its keys; none if it has no value.
    pub(super) keys: Field<'s>,
    pub(super) place: Place,
    /// Its name in the cluster.
    pub(super) name: String,
    pub(super) is_external: bool,
}

/// Returns the name in the cluster of the service that has a key in a Compose project. Compose allows dots and names
/// of any length, and managers do not. A long name is cut, and ends in a checksum of the whole.
pub fn project_service_name(project: &str, key: &str) -> String {
    let name = format!("{project}_{key}").replace('.', "-");
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }

    let checksum = format!("-{:08x}", crc32c::crc32c(name.as_bytes()));
    let kept = NAME_BYTES_MAX - checksum.len();
    format!("{name:.kept$}{checksum}")
}

impl<'s, 'r> StackScope<'s, 'r> {
    pub(super) fn new(
        name: &'s str,
        root: &'s Node,
        inactive: &'s Mapping,
        context: Context<'r>,
    ) -> Self {
        Self {
            name,
            root,
            inactive,
            context,
            refusals: BTreeSet::new(),
            builds: BTreeMap::new(),
            pulled_always: BTreeSet::new(),
            external_volumes: BTreeMap::new(),
            expected_internal: BTreeMap::new(),
            relative_sources: BTreeMap::new(),
            used: BTreeSet::new(),
            taken: BTreeSet::new(),
        }
    }

    pub(super) fn warn(&mut self, node: &Node, text: impl Display) {
        self.context.warn(&node.place, text);
    }

    /// Warns about a key if it is present. `instead` says what happens.
    pub(super) fn ignore(&mut self, field: Field<'_>, instead: &str) {
        if let Some(node) = field.0 {
            self.warn(node, format!("ignored: {instead}"));
        }
    }

    /// Warns about a key that a stack ignores, and points to `swarmctl up`, which applies it.
    pub(super) fn ignore_in_stack(&mut self, field: Field<'_>, instead: &str) {
        self.ignore(field, &format!("{instead}; `swarmctl up` applies it"));
    }

    /// Reports an unsupported key, if present, whose loss would break a service. A Compose project is
    /// refused. A stack only gets a warning, because `docker stack deploy` accepts the key too. `instead` says what
    /// happens without the key.
    pub(super) fn refuse_in_project(&mut self, field: Field<'_>, instead: &str) {
        let Some(node) = field.0 else { return };

        if self.context.is_compose {
            let text = format!("a cluster cannot do this; without this key, {instead}");
            self.refuse(&node.place, text);
        } else {
            self.ignore(field, instead);
        }
    }

    /// Replaces the dots in the name of a project's service or network: Compose allows them, managers do not.
    pub(super) fn without_dots(&self, name: String) -> String {
        if self.context.is_compose { name.replace('.', "-") } else { name }
    }

    /// Returns the name in the cluster of the service that has this key in the files.
    pub(super) fn service_name(&self, key: &str) -> String {
        if self.context.is_compose {
            project_service_name(self.name, key)
        } else {
            self.scoped(key)
        }
    }

    /// Notes a value that a manager or a node would refuse.
    pub(super) fn refuse(&mut self, place: &Place, text: impl Display) {
        self.refusals.insert(place.diagnostic(text));
    }

    pub(super) fn scoped(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    /// Returns labels together with that of the stack.
    pub(super) fn labels(&self, labels: Field<'_>) -> Result<BTreeMap<String, String>> {
        let mut labels = labels.pairs()?;
        labels.insert(NAMESPACE_LABEL.to_owned(), self.name.to_owned());
        Ok(labels)
    }

    /// Returns the name and the labels of an object to create.
    pub(super) fn annotations(
        &mut self,
        section: &'static str,
        place: &Place,
        name: String,
        labels: Field<'_>,
    ) -> Result<Annotations> {
        let (separators, bytes_max) = match section {
            "secrets" | "configs" => ("-_.", PAYLOAD_NAME_BYTES_MAX),
            _ => ("-_", NAME_BYTES_MAX),
        };
        let is_word = |one: char| one.is_ascii_alphanumeric();
        let is_valid = name.chars().all(|one| is_word(one) || separators.contains(one))
            && name.starts_with(is_word)
            && name.ends_with(is_word);
        if !is_valid || name.len() > bytes_max {
            let rule =
                format!("at most {bytes_max} letters and digits, with {separators} between them");
            self.refuse(place, format!("invalid name: use {rule}, not {name}"));
        }
        if !self.claim(section, &name) {
            self.refuse(place, format!("two {section} have the name {name}: rename one"));
        }
        Ok(Annotations { name, labels: self.labels(labels)?, ..Annotations::default() })
    }

    /// Notes that an object of a kind has a name. Returns false if another one has it already.
    pub(super) fn claim(&mut self, kind: &'static str, name: &str) -> bool {
        self.taken.insert((kind, name.to_lowercase()))
    }

    /// Reads what all objects of the top level have.
    pub(super) fn definition(&self, key: &str, node: &'s Node) -> Result<Definition<'s>> {
        let keys = node.unless_null();
        keys.read(Node::map)?;
        let (external, name) = (Field(node.get("external")), Field(node.get("name")));
        let (is_external, name) = match external.0.filter(|external| external.as_map().is_some()) {
            Some(external) => (true, name.or(external.fields(["name"])?[0]).text()?),
            None => (external.flag()?, name.text()?),
        };
        let name = match &*name {
            "" if is_external => key.to_owned(),
            "" => self.scoped(key),
            _ => name,
        };
        Ok(Definition { keys, place: node.place.clone(), name, is_external })
    }

    /// Returns the object that a service refers to at `user`.
    pub(super) fn resolve(
        &mut self,
        section: &'static str,
        key: &str,
        user: &Node,
    ) -> Result<Definition<'s>> {
        self.used.insert((section, key.to_owned()));
        let objects = Field(self.root.get(section));
        let Some(node) = objects.read(Node::map)?.and_then(|objects| objects.get(key)) else {
            if (section, key) == ("networks", "default") {
                return Ok(self.default_network());
            }
            let keys = objects.entries()?.map(|(key, _)| &**key);
            let advice = suggestion(key, keys, "add it there");
            return Err(
                user.error(format!("{key} is not among the top-level `{section}`: {advice}"))
            );
        };
        // Each use can copy the definition.
        let extent = node.extent();
        self.context.count(&user.place, extent.values, extent.bytes)?;
        self.definition(key, node)
    }

    /// The network of services that name none, unless a file defines it.
    pub(super) fn default_network(&self) -> Definition<'s> {
        let place = Place { key: "networks.default".into(), ..self.root.place.clone() };
        Definition { keys: Field(None), place, name: self.scoped("default"), is_external: false }
    }

    pub(super) fn is_used(&self, section: &'static str, key: &str) -> bool {
        self.used.contains(&(section, key.to_owned()))
    }

    /// Warns about the keys that an external object has beside its name.
    pub(super) fn ignore_external(&mut self, definition: &Definition<'_>) -> Result<()> {
        for (key, node) in definition.keys.entries()?.filter(|_| definition.is_external) {
            if !matches!(&**key, "name" | "external") && !key.starts_with("x-") {
                self.ignore(Field(Some(node)), "an external object is used as it is");
            }
        }
        Ok(())
    }
}
