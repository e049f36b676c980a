//! The user and the groups of a task, by name or number.

use std::ffi::CString;

use nix::{
    errno::Errno,
    unistd::{
        Gid, Group, Uid, User, chown, fchown, getegid, geteuid, getgrouplist, getgroups, setgid,
        setgroups, setuid,
    },
};

/// Why a task cannot run as its user.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("unable to find user {0}: no matching entries in passwd file")]
    UnknownUser(String),
    #[error("unable to find group {0}: no matching entries in group file")]
    UnknownGroup(String),
    #[error("user {0}")]
    Lookup(String, #[source] Errno),
    #[error("becoming user {user} with group {group}")]
    Refused { user: Uid, group: Gid, source: Errno },
}

impl Error {
    /// Returns the error of the system; none if the user or group does not exist.
    pub(super) fn errno(&self) -> Option<Errno> {
        match self {
            Self::UnknownUser(_) | Self::UnknownGroup(_) => None,
            Self::Lookup(_, errno) | Self::Refused { source: errno, .. } => Some(*errno),
        }
    }
}

/// A user and its groups.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct ProcessUser {
    user: Uid,
    group: Gid,
    /// All groups, `group` among them.
    groups: Vec<Gid>,
}

impl ProcessUser {
    /// Looks up the user of a spec, `USER[:GROUP]` (empty for the user of this process), and further groups.
    ///
    /// A number without a name is a user whose group has the same number. It is not group 0 as in a
    /// container, because that group owns sensitive files on a host.
    pub(super) fn look_up(user: &str, groups: &[String]) -> Result<Self, Error> {
        let mut rights = if user.is_empty() { Self::own()? } else { Self::of_user(user)? };
        for name in groups {
            let group = find_group(name)?;
            if !rights.groups.contains(&group) {
                rights.groups.push(group);
            }
        }
        Ok(rights)
    }

    /// Returns the user and the groups of this process.
    fn own() -> Result<Self, Error> {
        let mut groups =
            getgroups().map_err(|errno| Error::Lookup(geteuid().to_string(), errno))?;
        if !groups.contains(&getegid()) {
            groups.push(getegid());
        }
        Ok(Self { user: geteuid(), group: getegid(), groups })
    }

    fn of_user(text: &str) -> Result<Self, Error> {
        let (name, group) = match text.split_once(':') {
            Some((name, group)) => (name, Some(group)),
            None => (text, None),
        };
        let failed = |errno| Error::Lookup(name.to_owned(), errno);
        let number = name.parse().ok().map(Uid::from_raw);
        let found = match number {
            Some(number) => User::from_uid(number),
            None => User::from_name(name),
        }
        .map_err(failed)?;
        let (user, own_group) = match (&found, number) {
            (Some(user), _) => (user.uid, user.gid),
            (None, Some(number)) => (number, Gid::from_raw(number.as_raw())),
            (None, None) => return Err(Error::UnknownUser(name.to_owned())),
        };
        let group = match group.filter(|group| !group.is_empty()) {
            Some(group) => find_group(group)?,
            None => own_group,
        };
        let groups = match found.and_then(|user| CString::new(user.name).ok()) {
            Some(name) => getgrouplist(&name, group).map_err(failed)?,
            None => vec![group],
        };
        Ok(Self { user, group, groups })
    }

    /// Makes the user the owner of the output pipes of this process, because a program may open them again by
    /// name (`/dev/stdout`).
    pub(super) fn take_output(&self) -> Result<(), Error> {
        if self.user == geteuid() {
            return Ok(());
        }
        let refused = |source| self.refused(source);
        fchown(std::io::stdout(), Some(self.user), None).map_err(refused)?;
        fchown(std::io::stderr(), Some(self.user), None).map_err(refused)
    }

    /// Makes the user the owner of the pipe or terminal that is standard input, for the same reason.
    pub(super) fn take_input(&self) -> Result<(), Error> {
        if self.user == geteuid() {
            return Ok(());
        }
        fchown(std::io::stdin(), Some(self.user), None).map_err(|source| self.refused(source))
    }

    /// Makes the user the owner of the folder with the secrets and configs of the task, because only its owner
    /// can enter it. The path is empty if there is none.
    pub(super) fn take_payloads(&self, folder: &str) -> Result<(), Error> {
        if folder.is_empty() || self.user == geteuid() {
            return Ok(());
        }
        chown(folder, Some(self.user), None).map_err(|source| self.refused(source))
    }

    /// The user and its first group.
    pub(super) fn ids(&self) -> (Uid, Gid) {
        (self.user, self.group)
    }

    /// Switches this process to the user and its groups, unless it has them already.
    pub(super) fn take(&self) -> Result<(), Error> {
        let refused = |source| self.refused(source);
        let own = Self::own()?;
        let has_groups = self.groups.iter().all(|group| own.groups.contains(group));
        if self.user == own.user && self.group == own.group && has_groups {
            return Ok(());
        }
        setgroups(&self.groups).map_err(refused)?;
        setgid(self.group).map_err(refused)?;
        setuid(self.user).map_err(refused)
    }

    fn refused(&self, source: Errno) -> Error {
        Error::Refused { user: self.user, group: self.group, source }
    }
}

fn find_group(name: &str) -> Result<Gid, Error> {
    if let Ok(number) = name.parse() {
        return Ok(Gid::from_raw(number));
    }
    let found = Group::from_name(name).map_err(|errno| Error::Lookup(name.to_owned(), errno))?;
    found.map(|group| group.gid).ok_or_else(|| Error::UnknownGroup(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn look_up(user: &str, groups: &[&str]) -> Result<(u32, u32), String> {
        let groups: Vec<_> = groups.iter().map(|group| (*group).to_owned()).collect();
        ProcessUser::look_up(user, &groups)
            .map(|rights| (rights.user.as_raw(), rights.group.as_raw()))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn users_and_groups_by_name_and_number() {
        let own = (geteuid().as_raw(), getegid().as_raw());
        assert_eq!(look_up("", &[]), Ok(own));
        assert_eq!(look_up("root", &[]), Ok((0, 0)));
        assert_eq!(look_up("0", &[]), Ok((0, 0)));
        assert_eq!(look_up("root:4000000001", &[]), Ok((0, 4_000_000_001)));
        assert_eq!(look_up("4000000001", &[]), Ok((4_000_000_001, 4_000_000_001)));
        assert_eq!(look_up("4000000001:", &[]), Ok((4_000_000_001, 4_000_000_001)));
        assert_eq!(look_up("4000000001:root", &["17"]), Ok((4_000_000_001, 0)));
        assert_eq!(
            look_up("no-such-user", &[]),
            Err("unable to find user no-such-user: no matching entries in passwd file".into())
        );
        let no_group = Err("unable to find group no-group: no matching entries in group file");
        assert_eq!(look_up("root:no-group", &[]), no_group.map_err(str::to_owned));
        assert_eq!(look_up("root", &["no-group"]), no_group.map_err(str::to_owned));
    }

    #[test]
    fn further_groups_are_added_once() {
        let groups = ["17", "18", "17"].map(str::to_owned);
        let rights = ProcessUser::look_up("4000000001", &groups).unwrap();
        assert_eq!(rights.groups, [4_000_000_001, 17, 18].map(Gid::from_raw));
    }

    proptest! {
        #[test]
        fn no_text_panics(user: String, group: String) {
            let _ = ProcessUser::look_up(&format!("{user}:{group}"), &[group]);
            let _ = ProcessUser::look_up(&user, &[]);
        }
    }
}
