//! `build`: the arguments with which Docker and buildah make the image of a service.

use std::{collections::BTreeMap, path::Path};

use protocol::wire::container_spec::Ulimit;

use super::{container, payloads, scope::StackScope};
use crate::{
    context::{NESTING_MAX, absolute},
    diagnostic::Result,
    tree::{DEFAULT_CONTEXT_KEY, Field, Keys, Node},
};

/// The keys with a mapping, and the flags that take each entry as `NAME=VALUE`.
const MAPPING_FLAGS: [(&str, &str); 3] =
    [("args", "build-arg"), ("labels", "label"), ("ssh", "ssh")];

/// The keys with one or more values, and their flags.
const PLAIN_FLAGS: [(&str, &str); 9] = [
    ("target", "target"),
    ("network", "network"),
    ("shm_size", "shm-size"),
    ("cache_from", "cache-from"),
    ("cache_to", "cache-to"),
    ("extra_hosts", "add-host"),
    ("tags", "tag"),
    ("entitlements", "allow"),
    ("no_cache_filter", "no-cache-filter"),
];

/// The keys that are true or false, and the argument that stands for true.
const SWITCHES: [(&str, &str); 3] =
    [("no_cache", "--no-cache"), ("pull", "--pull"), ("privileged", "--allow=security.insecure")];

/// How an image is built.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    /// The name that Compose gives the image.
    pub image: String,
    /// A folder or a URL.
    pub context: String,
    /// The flags of the builder. Each is one word, such as `--target=web`.
    pub flags: Vec<String>,
    /// The content of the Dockerfile, if the compose file has it.
    pub inline: Option<String>,
    /// The secrets that are no files, as the variables that the flags name.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The platform to build for; empty for the platform of the nodes.
    pub platform: String,
    /// The builds of the services whose images are contexts of this one. They come first.
    pub bases: Vec<Build>,
}

/// Returns the name that Compose gives the image of a service without the key `image`.
pub fn default_image(project: &str, key: &str) -> String {
    format!("{project}-{key}").to_lowercase()
}

/// Converts the key `build` of a service whose image has the name `image`.
pub(super) fn convert(
    node: &Node,
    service: &Node,
    image: &str,
    scope: &mut StackScope<'_, '_>,
) -> Result<Build> {
    convert_at_depth(node, service, image, 0, scope)
}

/// `depth` counts the builds that have this one as a context, one within the other.
fn convert_at_depth(
    node: &Node,
    service: &Node,
    image: &str,
    depth: usize,
    scope: &mut StackScope<'_, '_>,
) -> Result<Build> {
    let mut keys = Keys::of(node)?;
    let mut build = Build {
        image: image.to_owned(),
        // If no file names a context, loading has put the folder of the file under `DEFAULT_CONTEXT_KEY`.
        context: keys.take("context").or(keys.take(DEFAULT_CONTEXT_KEY)).text()?,
        platform: service.text_of("platform").to_owned(),
        ..Build::default()
    };

    build.add_dockerfile(keys.take("dockerfile"))?;
    build.add_mapping_flags(&mut keys)?;
    for (name, context) in keys.take("additional_contexts").entries()? {
        build.add_context(name, context, depth, scope)?;
    }
    build.add_plain_flags(&mut keys)?;
    for secret in keys.take("secrets").list()? {
        build.add_secret(secret, scope)?;
    }

    let instead = "one image without attestations is built, for the nodes or for `platform`";
    for key in ["platforms", "provenance", "sbom", "isolation"] {
        scope.ignore(keys.take(key), instead);
    }

    build.inline = keys.take("dockerfile_inline").read(Node::text)?.map(str::to_owned);
    keys.finish()?;
    Ok(build)
}

impl Build {
    /// Adds `--file` for the key `dockerfile`. That path is relative to the build context, but builders would
    /// resolve it in their working directory. So the path is made absolute, unless the context is a URL.
    fn add_dockerfile(&mut self, dockerfile: Field<'_>) -> Result<()> {
        let file = dockerfile.text()?;
        if file.is_empty() {
            return Ok(());
        }

        let is_folder = self.context.starts_with('/');
        let path = if is_folder { absolute(Path::new(&self.context), &file) } else { file.into() };
        self.flags.push(format!("--file={}", path.display()));
        Ok(())
    }

    /// Adds a builder flag for each entry of the keys that have a mapping: `args: {A: 1}` gives `--build-arg=A=1`.
    /// An entry without a value gives only its name.
    fn add_mapping_flags(&mut self, keys: &mut Keys<'_>) -> Result<()> {
        for (key, flag) in MAPPING_FLAGS {
            for (name, value) in keys.take(key).entries()? {
                self.flags.push(match value.unless_null().read(Node::text)? {
                    Some(text) => format!("--{flag}={name}={text}"),
                    None => format!("--{flag}={name}"),
                });
            }
        }
        Ok(())
    }

    /// Adds a further context. `service:NAME` stands for the image of another service, a form that builders do not know.
    fn add_context(
        &mut self,
        name: &str,
        context: &Node,
        depth: usize,
        scope: &mut StackScope<'_, '_>,
    ) -> Result<()> {
        let Some(key) = context.text()?.strip_prefix("service:") else {
            self.flags.push(format!("--build-context={name}={}", context.text()?));
            return Ok(());
        };

        let active = scope.root.get("services").and_then(|services| services.get(key));
        let service = active.or(scope.inactive.get(key));
        let Some((service, build)) = service.zip(service.and_then(|service| service.get("build")))
        else {
            return Err(context
                .error(format!("no service {key} has the key `build`: name another context")));
        };
        if depth >= NESTING_MAX {
            return Err(context.error("builds are contexts of each other: remove one context"));
        }
        let extent = build.extent();
        scope.context.count(&context.place, extent.values, extent.bytes)?;

        let image = match service.text_of("image") {
            "" => default_image(scope.name, key),
            named => named.to_owned(),
        };
        self.flags.push(format!("--build-context={name}=docker-image://{image}"));
        self.bases.push(convert_at_depth(build, service, &image, depth + 1, scope)?);
        Ok(())
    }

    /// Returns the name of the image, and its further `tags`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.flags
            .iter()
            .filter_map(|flag| flag.strip_prefix("--tag="))
            .chain([self.image.as_str()])
    }

    /// Adds flags of the command line to this build and to its bases.
    pub fn add_flags(&mut self, flags: &[String]) {
        // The builder would look for the images of the bases in a registry.
        let applies = |flag: &&String| self.bases.is_empty() || *flag != "--pull";
        self.flags.extend(flags.iter().filter(applies).cloned());

        for base in &mut self.bases {
            base.add_flags(flags);
        }
    }

    /// Adds the builder flags for keys with a scalar or a list (`target: dev` gives `--target=dev`), for keys that
    /// are true or false, and for `ulimits`.
    fn add_plain_flags(&mut self, keys: &mut Keys<'_>) -> Result<()> {
        for (key, flag) in PLAIN_FLAGS {
            for value in keys.take(key).one_or_more() {
                self.flags.push(format!("--{flag}={}", value.text()?));
            }
        }

        for (key, argument) in SWITCHES {
            if keys.take(key).flag()? {
                self.flags.push(argument.to_owned());
            }
        }

        for entry in keys.take("ulimits").entries()? {
            let Ulimit { name, soft, hard } = container::ulimit(entry)?;
            self.flags.push(format!("--ulimit={name}={soft}:{hard}"));
        }
        Ok(())
    }

    /// Passes a top-level secret to the builder: a file by its path, other data in an environment variable,
    /// which keeps it off the command line.
    fn add_secret(&mut self, item: &Node, scope: &mut StackScope<'_, '_>) -> Result<()> {
        let [source, target, ..] = item.fields(["source", "target", "uid", "gid", "mode"])?;
        let name = source.text()?;
        let Some(definition) = scope.root.get("secrets").and_then(|all| all.get(&name)) else {
            return Err(
                item.error(format!("{name} is not among the top-level `secrets`: add it there"))
            );
        };
        let id = target.or(source).text()?;

        if let Some(file) = definition.get("file") {
            self.flags.push(format!("--secret=id={id},src={}", file.text()?));
            return Ok(());
        }

        let variable = format!("SWARM_BUILD_SECRET_{}", self.secrets.len());
        let sources = ["file", "environment", "content"].map(|key| Field(definition.get(key)));
        self.flags.push(format!("--secret=id={id},env={variable}"));
        self.secrets.insert(variable, payloads::data(definition, sources, scope)?);
        Ok(())
    }
}
