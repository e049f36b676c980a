//! Rewrites one file so that every key has one form, and every path is absolute. Files can then be
//! merged key by key.

use std::path::Path;

use super::{environment, short_syntax, variables::Variables};
use crate::{
    context::{Context, absolute},
    diagnostic::Result,
    tree::{DEFAULT_CONTEXT_KEY, Mapping, MergeTag, Node, RELATIVE_SOURCE_KEY, Value},
};

/// The maximum length of a name in DNS.
const HOST_BYTES_MAX: usize = 253;

/// Expands the short forms of a file whose paths are relative to `folder`.
pub(super) struct LongForm<'l, 'r> {
    pub(super) folder: &'l Path,
    pub(super) variables: &'l Variables,
    pub(super) context: &'l mut Context<'r>,
}

impl LongForm<'_, '_> {
    /// Rewrites the keys of all services, networks, volumes, secrets and configs of a file.
    pub(super) fn file(&mut self, root: &mut Node) -> Result<()> {
        for (section, node) in entries(root) {
            for (_, object) in entries(node) {
                for (key, value) in entries(object) {
                    match (&**section, &**key) {
                        ("services", _) => self.service_key(key, value)?,
                        ("volumes", "driver_opts") if self.context.is_compose => {
                            self.volume_options(value)?
                        }
                        (_, "labels") => self.pairs(value)?,
                        ("secrets" | "configs", "file") => self.path(value)?,
                        ("secrets" | "configs", "environment") => self.payload_variable(value)?,
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    /// Makes `device` absolute in the `driver_opts` of a volume, as Compose does. Only with the mount option `o:
    /// bind` is the device a folder, which may be relative to this file.
    fn volume_options(&self, options: &mut Node) -> Result<()> {
        if options.text_of("o") == "bind"
            && let Some(device) = options.get_mut("device")
        {
            self.path(device)?;
        }
        Ok(())
    }

    /// Brings the value of one key of a service into its only form.
    fn service_key(&mut self, key: &str, node: &mut Node) -> Result<()> {
        match key {
            // The short forms of these keys cannot be read before their variables are known.
            "ports" | "volumes" | "env_file" | "label_file" if self.context.keeps_variables => {}
            "build" if self.context.is_compose => self.build(node)?,
            "annotations" if self.context.is_compose => self.pairs(node)?,
            "devices" if self.context.is_compose => {
                expand_items(node, |item| Ok(vec![device_as_text(item)?]))?
            }
            "pre_start" | "post_start" | "pre_stop" if self.context.is_compose => {
                expand_items(node, |item| Ok(vec![self.hook(item)?]))?
            }
            "labels" | "sysctls" => self.pairs(node)?,
            "environment" => {
                self.pairs(node)?;
                self.inherit(node)?;
            }
            "env_file" | "label_file" => {
                let read = environment::read_files(node, self.folder, self.variables, self.context);
                node.value = read.map_or_else(|error| Value::Fault(error.into()), Value::Map);
                self.inherit(node)?;
            }
            "deploy" => {
                let mut labels = entries(node).filter(|(key, _)| *key == "labels");
                labels.try_for_each(|(_, labels)| self.pairs(labels))?;
            }
            "dns" | "dns_search" | "tmpfs" if node.as_text().is_some() => {
                node.value = Value::List(vec![node.with(node.value.clone())]);
            }
            "networks" => names(node, |item| item.with(Value::Null))?,
            "depends_on" => {
                names(node, |item| item.with_fields([("condition", "service_started")]))?
            }
            "extra_hosts" => hosts(node)?,
            "ports" => expand_items(node, |item| short_syntax::ports(item, self.context))?,
            "volumes" => expand_items(node, |item| Ok(vec![self.volume(item)?]))?,
            "secrets" | "configs" => expand_items(node, |item| {
                let source = item.as_text().map(|source| item.with_fields([("source", source)]));
                Ok(vec![source.unwrap_or_else(|| item.clone())])
            })?,
            "security_opt" => expand_items(node, |item| Ok(vec![self.security_option(item)?]))?,
            _ => {}
        }
        Ok(())
    }

    /// Rewrites the key `build` to its long form, with absolute paths: `build: ./app` stands for `build: {context:
    /// ./app}`.
    fn build(&mut self, build: &mut Node) -> Result<()> {
        if let Some(context) = build.as_text() {
            build.value = build.with_fields([("context", context)]).value;
        }

        for (key, node) in entries(build) {
            match &**key {
                "context" => self.build_context(node)?,
                // Build arguments have the forms of `environment`, and also inherit missing values.
                "args" => self.service_key("environment", node)?,
                "labels" | "secrets" | "extra_hosts" => self.service_key(key, node)?,
                "ssh" => self.pairs(node)?,
                "additional_contexts" => {
                    self.pairs(node)?;
                    entries(node).try_for_each(|(_, context)| self.build_context(context))?;
                }
                _ => {}
            }
        }

        // The default context is the folder of this file. Stored under `context`, the default would override the
        // context of an earlier file in the merge, so it gets a key of its own.
        if build.get("context").is_none() {
            build.insert(DEFAULT_CONTEXT_KEY, build.with_text(self.joined(build, ".")?));
        }
        Ok(())
    }

    fn hook(&mut self, item: &Node) -> Result<Node> {
        let mut hook = item.clone();
        if let Some(variables) = hook.get_mut("environment") {
            self.service_key("environment", variables)?;
        }
        Ok(hook)
    }

    /// Makes the context of a build absolute, unless it is a URL or a reference such as `service:NAME`.
    fn build_context(&self, context: &mut Node) -> Result<()> {
        let has_scheme = context.text()?.contains(':');
        if has_scheme { Ok(()) } else { self.path(context) }
    }

    /// Looks up the variable with the data of a secret or config. An included file has its own variables.
    fn payload_variable(&mut self, name: &Node) -> Result<()> {
        let Some(value) = name.as_text().and_then(|name| self.variables.get(name)) else {
            return Ok(());
        };
        self.context.count(&name.place, 0, value.len())?;
        self.context
            .payload_variables
            .entry(name.place.clone())
            .or_insert_with(|| value.to_owned());
        Ok(())
    }

    fn inherit(&mut self, node: &mut Node) -> Result<()> {
        let Some(entries) = node.as_map_mut() else { return Ok(()) };
        environment::inherit(entries, self.variables, self.context)
    }

    /// Turns a list of `name=value` into a mapping, and numbers and booleans into strings.
    fn pairs(&mut self, node: &mut Node) -> Result<()> {
        if let Value::List(items) = &node.value {
            let mut pairs = Mapping::new();
            for item in items {
                let text = item.as_text().ok_or_else(|| item.mismatch("NAME=value"))?;
                let (name, value) = match text.split_once('=') {
                    Some((name, value)) => (name, item.with_text(value)),
                    None => (text, item.with(Value::Null)),
                };
                pairs.insert(name.to_owned(), value);
            }
            node.value = Value::Map(pairs);
        }
        for (_, value) in entries(node) {
            let Some(printed) = value.canonical_text() else { continue };
            let written = value.text()?;
            if printed != written {
                let text =
                    format!("YAML reads {written} as {printed}: quote it to keep it as it is");
                self.context.warn(&value.place, text);
            }
            *value = value.with_text(printed);
        }
        Ok(())
    }

    fn path(&self, node: &mut Node) -> Result<()> {
        if self.context.keeps_variables && node.text()?.starts_with('$') {
            return Ok(());
        }

        *node = node.with_text(self.joined(node, node.text()?)?);
        Ok(())
    }

    /// Returns the absolute form of a path in this file. Compose also expands a leading `~/`.
    fn joined(&self, node: &Node, path: &str) -> Result<String> {
        let whole = if self.context.is_compose
            && let Some(in_home) = path.strip_prefix("~/")
            && let Some(home) = self.variables.get("HOME")
        {
            absolute(Path::new(home), in_home)
        } else {
            absolute(self.folder, path)
        };

        let whole = whole.into_os_string().into_string();
        whole.map_err(|_| node.error("the path of this folder is not UTF-8: rename or move it"))
    }

    /// Expands an item of `volumes`, and makes the source of a bind mount absolute.
    fn volume(&mut self, item: &Node) -> Result<Node> {
        let mut volume = short_syntax::volume(item, self.context)?;
        if volume.text_of("type") != "bind" {
            return Ok(volume);
        }
        if self.context.is_compose {
            complete_project_bind(item, &mut volume);
        }

        let Some(source) = volume.get_mut("source") else { return Ok(volume) };
        let path = source.text()?;
        if let Some(rest) = path.strip_prefix('~') {
            let home = self.variables.get("HOME");
            let home = home.ok_or_else(|| source.error("`~` needs the variable HOME: set it"))?;
            *source = source.with_text(format!("{home}{rest}"));
        } else if !path.is_empty() && !short_syntax::is_absolute(path) {
            self.path(source)?;
        }
        Ok(volume)
    }

    fn security_option(&self, item: &Node) -> Result<Node> {
        Ok(match item.text()?.split_once(['=', ':']) {
            Some(("seccomp", path)) if path != "unconfined" => {
                item.with_text(format!("seccomp={}", self.joined(item, path)?))
            }
            Some(_) | None => item.clone(),
        })
    }
}

/// The entries of a mapping that are not reset. Other values have none.
fn entries(node: &mut Node) -> impl Iterator<Item = (&String, &mut Node)> {
    node.as_map_mut().into_iter().flatten().filter(|(_, node)| node.tag != MergeTag::Reset)
}

fn expand_items(node: &mut Node, expand: impl FnMut(&Node) -> Result<Vec<Node>>) -> Result<()> {
    let items = node.list()?.iter().filter(|item| item.tag != MergeTag::Reset);
    let expanded = items.map(expand).collect::<Result<Vec<_>>>()?;
    node.value = Value::List(expanded.into_iter().flatten().collect());
    Ok(())
}

/// Turns a list of names into a mapping.
fn names(node: &mut Node, value: impl Fn(&Node) -> Node) -> Result<()> {
    if let Value::List(items) = &node.value {
        let entry = |item: &Node| Ok((item.text()?.to_owned(), value(item)));
        node.value = Value::Map(items.iter().map(entry).collect::<Result<_>>()?);
    }
    Ok(())
}

/// Turns a mapping of hosts into a sorted list.
fn hosts(node: &mut Node) -> Result<()> {
    let Some(hosts) = node.as_map() else { return Ok(()) };
    let mut items = Vec::new();
    for (name, addresses) in hosts {
        for address in addresses.one_or_more() {
            if name.len() > HOST_BYTES_MAX {
                return Err(
                    address.error(format!("a host name has at most {HOST_BYTES_MAX} bytes"))
                );
            }
            items.push(address.with_text(format!("{name}:{}", address.unless_null().text()?)));
        }
    }
    items.sort_by(|one, other| one.as_text().cmp(&other.as_text()));
    node.value = Value::List(items);
    Ok(())
}

/// Records in `volume`, the long form of a bind mount in a Compose project, the relative spelling of its source, which
/// expanding `item` would lose, and whether a missing source is created.
fn complete_project_bind(item: &Node, volume: &mut Node) {
    let source = volume.text_of("source");
    if !short_syntax::is_absolute(source) {
        volume.insert(RELATIVE_SOURCE_KEY, item.with_text(source));
    }

    // Compose creates a missing source in either form, unless the file forbids that.
    let given = volume.remove("bind").filter(|options| !options.is_null());
    let mut options = given.unwrap_or(item.with_fields([]));
    if options.get("create_host_path").is_none() {
        options.insert("create_host_path", item.with_text("true"));
    }
    volume.insert("bind", options);
}

/// Returns an item of `devices` as `SOURCE[:TARGET][:PERMISSIONS]`, the form of its container option.
fn device_as_text(item: &Node) -> Result<Node> {
    if item.as_map().is_none() {
        return Ok(item.clone());
    }

    let fields = item.fields(["source", "target", "permissions"])?;
    let mut parts: Vec<_> = fields.into_iter().filter_map(|field| field.0?.as_text()).collect();

    // A name of the Container Device Interface, such as `nvidia.com/gpu=0`, has neither a target nor permissions.
    let is_cdi_name = !item.text_of("source").starts_with('/');
    if is_cdi_name {
        parts.truncate(1);
    }
    Ok(item.with_text(parts.join(":")))
}
