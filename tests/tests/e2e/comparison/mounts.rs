//! The mounts from which a project is drawn.

/// The path that the image of `db` declares as a `VOLUME`.
pub(super) const STORE: &str = "/store";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mount {
    Named,
    /// Takes the place of [`Self::Named`] when the user renames that volume.
    Renamed,
    /// A volume of several services.
    Shared,
    SharedReadOnly,
    External,
    /// An anonymous volume where the image has no files.
    Cache,
    /// An anonymous volume where each version of the image has other files, like `/node_modules`.
    Modules,
    StoreAnonymous,
    StoreNamed,
    StoreFolder,
    /// A folder that Git ignores, and that does not exist at first.
    Folder,
    /// The folder around [`Self::Folder`].
    OuterFolder,
    /// A writable folder with source code.
    App,
    Settings,
    SettingsFile,
    Migrations,
    /// A read-only folder that Git ignores, so that a clone lacks it.
    Media,
    /// A single writable file, like a database of SQLite.
    DataFile,
    /// A symbolic link to a folder.
    Link,
    /// A folder outside the project.
    Absolute,
}

impl Mount {
    /// Returns its entry in the compose file.
    pub(super) fn entry(self) -> &'static str {
        match self {
            Self::Named => "data:/data",
            Self::Renamed => "renamed:/data",
            Self::Shared => "shared:/shared",
            Self::SharedReadOnly => "shared:/shared:ro",
            Self::External => "external:/external",
            Self::Cache => "/cache",
            Self::Modules => "/modules",
            Self::StoreAnonymous => STORE,
            Self::StoreNamed => "store:/store",
            Self::StoreFolder => "./store:/store",
            Self::Folder => "./files/db:/files",
            Self::OuterFolder => "./files:/outer:ro",
            Self::App => "./app:/app",
            Self::Settings => "./conf:/conf:ro",
            Self::SettingsFile => "./app.conf:/app.conf:ro",
            Self::Migrations => "./sql:/sql:ro",
            Self::Media => "./media:/media:ro",
            Self::DataFile => "./state.db:/state.db",
            Self::Link => "./link:/link",
            Self::Absolute => "${HOST_FOLDER}:/host",
        }
    }

    /// Returns its path in the container.
    pub(super) fn target(self) -> &'static str {
        let entry = self.entry();
        entry.split(':').nth(1).unwrap_or(entry)
    }

    /// Returns its key under `volumes` at the top of the compose file, if it is a named volume.
    pub(super) fn volume(self) -> Option<&'static str> {
        let (source, _) = self.entry().split_once(':')?;
        source.starts_with(char::is_alphabetic).then_some(source)
    }

    pub(super) fn is_anonymous(self) -> bool {
        !self.entry().contains(':')
    }

    pub(super) fn is_read_only(self) -> bool {
        self.entry().ends_with(":ro")
    }

    pub(super) fn is_in_project_folder(self) -> bool {
        self.entry().starts_with("./")
    }
}
