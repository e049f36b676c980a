//! Reads compose files together with those that they name in `include` and `extends`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use super::{
    dotenv::{self, Presence},
    long_form::LongForm,
    merge, unread_settings,
    variables::{Variables, interpolate_tree},
};
use crate::{
    context::{Context, NESTING_MAX, absolute},
    diagnostic::{Place, Result, suggestion},
    extension::EXTENSION_KEY,
    tree::{Field, Mapping, Node, Value},
    yaml,
};

/// The keys of the top level that define objects.
const SECTIONS: [&str; 5] = ["services", "networks", "volumes", "secrets", "configs"];

/// A file, and the place that names it.
pub(super) type NamedFile = (PathBuf, Place);

/// What the paths and variables of a file refer to.
pub(super) struct FileScope {
    folder: PathBuf,
    pub(super) variables: Variables,
    /// How many files include this one, one within the other.
    depth: usize,
}

impl FileScope {
    /// Adds the variables of `env_files` to `outer`, or without any those of `.env` in the folder.
    pub(super) fn new(
        folder: PathBuf,
        mut outer: Variables,
        env_files: &[NamedFile],
        context: &mut Context<'_>,
    ) -> Result<Self> {
        let default = [(folder.join(".env"), context.place_of(&folder.join(".env")))];
        let (is_required, position) = (!env_files.is_empty(), outer.files.len());
        let presence = if is_required { Presence::Required } else { Presence::Implicit };
        for (path, asker) in if is_required { env_files } else { &default } {
            let found = dotenv::read(path, asker, presence, &outer, context)?;
            outer.files.insert(position, Rc::new(dotenv::values(&found)));
        }
        Ok(Self { folder, variables: outer, depth: 0 })
    }

    fn named(&self, field: Field<'_>) -> Result<Vec<NamedFile>> {
        let named = |item: &Node| Ok((absolute(&self.folder, item.text()?), item.place.clone()));
        field.0.map_or(&[][..], Node::one_or_more).iter().map(named).collect()
    }

    /// Reads files and merges them in their order; none if there is no file.
    pub(super) fn read_all(
        &self,
        files: &[NamedFile],
        context: &mut Context<'_>,
    ) -> Result<Option<Node>> {
        let mut merged = None;
        for (path, asker) in files {
            let root = read(path, asker, &self.folder, &self.variables, context)?;
            let mut root = self.with_includes(root, context)?;
            self.extend_services(&mut root, context)?;

            match &mut merged {
                Some(base) => merge::files(base, root, context.is_compose),
                None => merged = Some(root),
            }
        }
        Ok(merged)
    }

    /// Replaces the key `include` of a file by the objects of the files that it names. In a stack, they are added
    /// to the file directly. In a Compose project, they form the base into which the file is merged.
    fn with_includes(&self, mut root: Node, context: &mut Context<'_>) -> Result<Node> {
        let Some(includes) = root.remove("include") else { return Ok(root) };

        if !context.is_compose {
            for item in includes.list()? {
                self.include(&mut root, item, context)?;
            }
            return Ok(root);
        }

        // Compose lets a file override the objects that it includes.
        let mut included = root.with_fields([]);
        for item in includes.list()? {
            self.include(&mut included, item, context)?;
        }
        merge::files(&mut included, root, context.is_compose);
        Ok(included)
    }

    /// Adds the objects of other files, which have a folder and variables of their own.
    fn include(&self, root: &mut Node, item: &Node, context: &mut Context<'_>) -> Result<()> {
        if self.depth == NESTING_MAX {
            let text =
                format!("files include each other, or are nested more than {NESTING_MAX} deep");
            return Err(item.error(text));
        }
        let [path, folder, env_file] = match item.as_map() {
            Some(_) => item.fields(["path", "project_directory", "env_file"])?,
            None => [Field(Some(item)), Field(None), Field(None)],
        };
        let files = self.named(path)?;
        let (first, _) = files.first().ok_or_else(|| item.error("add the key `path`"))?;
        let folder = folder.read(Node::text)?.map(|folder| absolute(&self.folder, folder));
        let folder = folder.unwrap_or_else(|| absolute(first, ".."));
        let scope = Self::new(folder, self.variables.clone(), &self.named(env_file)?, context)?;
        let scope = Self { depth: self.depth + 1, ..scope };
        let Some(mut included) = scope.read_all(&files, context)? else { return Ok(()) };
        merge::remove_reset(&mut included);
        if let Some(settings) = included.get(EXTENSION_KEY) {
            return Err(settings.error("move these settings to the file that includes this one"));
        }

        let sections = root.as_map_mut().expect("a file is a mapping");
        for section in SECTIONS {
            let Some(objects) = included.get(section) else { continue };
            let empty = || objects.with(Value::Map(Mapping::new()));
            let own = sections.entry(section.to_owned()).or_insert_with(empty);
            own.map()?;
            let own = own.as_map_mut().expect("it was just checked");
            for (name, object) in objects.map()? {
                let first = own.entry(name.clone()).or_insert_with(|| object.clone());
                if yaml::print(first) != yaml::print(object) {
                    let Place { file, line, .. } = &object.place;
                    return Err(first.error(format!("{file}:{line} defines it, too: rename one")));
                }
            }
        }
        Ok(())
    }

    fn extend_services(&self, root: &mut Node, context: &mut Context<'_>) -> Result<()> {
        let Some(services) = root.get_mut("services") else { return Ok(()) };
        let mut bases = BaseFiles { variables: &self.variables, files: BTreeMap::new(), context };
        let mut extended = Mapping::new();
        for (name, service) in services.as_map().into_iter().flatten() {
            if service.get("extends").is_some() {
                extended.insert(name.clone(), bases.extend(service, services, &self.folder, 0)?);
            }
        }
        services.as_map_mut().into_iter().for_each(|services| services.append(&mut extended));
        Ok(())
    }
}

/// Reads one file, with its variables interpolated and its short forms expanded.
fn read(
    path: &Path,
    asker: &Place,
    folder: &Path,
    variables: &Variables,
    context: &mut Context<'_>,
) -> Result<Node> {
    let (text, file) = (context.text(path, asker, true)?, context.place_of(path));
    let mut root = yaml::parse(&text, &file, context)?;
    root.assign_keys();
    unread_settings::check_file(&root, context);

    let Some(keys) = root.as_map_mut() else {
        return Err(root.error("this is not a compose file: it must be a mapping with `services`"));
    };
    // Extensions hold anchors, whose values are interpolated where they are used.
    keys.retain(|key, value| {
        !key.starts_with("x-") || (key == EXTENSION_KEY && has_project_settings(value))
    });
    interpolate_tree(&mut root, &|name| variables.get(name).map(str::to_owned), context)?;
    let [.., models] = root.fields([
        "version", "name", "include", "services", "networks", "volumes", "secrets", "configs",
        "models",
    ])?;
    if let Some(models) = models.0 {
        context.warn(&models.place, "ignored: no model is started");
    }
    root.remove("version");
    LongForm { folder, variables, context }.file(&mut root)?;
    Ok(root)
}

/// Whether a top-level `x-swarm` is more than an anchor for the settings of services. Near misses such as `protected` count,
/// so that they get an error. Other unknown keys only get a warning, because files with them must stay deployable.
fn has_project_settings(extension: &Node) -> bool {
    let mut keys = extension.as_map().into_iter().flat_map(Mapping::keys);
    keys.any(|key| ["file", "protect", "."].iter().any(|start| key.starts_with(start)))
}

/// The services of the files that `extends` names. Each file is read once.
struct BaseFiles<'b, 'r> {
    variables: &'b Variables,
    files: BTreeMap<PathBuf, Rc<Node>>,
    context: &'b mut Context<'r>,
}

impl BaseFiles<'_, '_> {
    /// Returns a service merged into its base. `siblings` are the services of its file.
    fn extend(
        &mut self,
        service: &Node,
        siblings: &Node,
        folder: &Path,
        depth: usize,
    ) -> Result<Node> {
        let extent = service.extent();
        self.context.count(&service.place, extent.values, extent.bytes)?;
        let mut own = service.clone();
        let Some(extends) = own.remove("extends") else { return Ok(own) };
        if depth == NESTING_MAX {
            let text = format!("services extend each other, or more than {NESTING_MAX} in a row");
            return Err(extends.error(text));
        }
        let [name, file] = match extends.as_map() {
            Some(_) => extends.fields(["service", "file"])?,
            None => [Field(Some(&extends)), Field(None)],
        };
        let name = name.required(&extends, "service")?;
        let path = file.read(Node::text)?.map(|file| absolute(folder, file));
        let other = path.as_ref().map(|path| self.services(path, &extends.place)).transpose()?;
        let folder = path.map_or(folder.to_owned(), |path| absolute(&path, ".."));
        let (siblings, wanted) = (other.as_deref().unwrap_or(siblings), name.text()?);
        let Some(base) = siblings.get(wanted) else {
            let names = siblings.map()?.keys().map(String::as_str);
            let advice = suggestion(wanted, names, "define it, or name its `file`");
            return Err(name.error(format!("no service is called {wanted}: {advice}")));
        };
        let mut base = self.extend(base, siblings, &folder, depth + 1)?;
        merge::remove_reset(&mut base);
        merge::service(&mut base, own, self.context.is_compose);
        Ok(Node { place: service.place.clone(), tag: service.tag, ..base })
    }

    fn services(&mut self, path: &Path, asker: &Place) -> Result<Rc<Node>> {
        if let Some(services) = self.files.get(path) {
            return Ok(services.clone());
        }
        let mut root = read(path, asker, &absolute(path, ".."), self.variables, self.context)?;
        if let Some(protect) = unread_settings::protect_setting(&root)
            && protect.flag() != Ok(false)
        {
            self.context.protection_of_extended_file = Some(protect.place.clone());
        }

        let services =
            root.remove("services").ok_or_else(|| root.error("add the key `services`"))?;
        Ok(self.files.entry(path.to_owned()).or_insert(Rc::new(services)).clone())
    }
}
