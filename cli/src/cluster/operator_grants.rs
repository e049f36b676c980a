//! The flags that give an operator projects, hosts and ports.

use clap::Args;
use protocol::{
    operator::OperatorRole,
    operator_grants::{GRANTS_MAX, parse_host, parse_pattern, parse_ports},
    swarm::OperatorGrants,
};
use swarm_client::Error;

/// Each of these flags states a whole list.
#[derive(Args, Default)]
pub(super) struct GrantFlags {
    /// Project that the operator may use, or a pattern such as 'shop-pr-*'; can be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_pattern)]
    project: Vec<String>,
    /// Let the operator use all projects, with all hosts and ports
    #[arg(long, conflicts_with_all = ["project", "host", "port"])]
    all_projects: bool,
    /// Host name for which its projects may add routes, or '*.example.com' for all names below; can be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_host)]
    host: Vec<String>,
    /// Port that its projects may publish, or a range such as 8000-8099; can be repeated
    #[arg(long, value_parser = port_range)]
    port: Vec<String>,
}

/// The flags of `cluster operator update`.
#[derive(Args, Default)]
pub(super) struct GrantEdits {
    #[command(flatten)]
    lists: GrantFlags,
    /// Add a project or a pattern
    #[arg(long, value_name = "NAME", value_parser = parse_pattern, conflicts_with = "all_projects")]
    project_add: Vec<String>,
    /// Remove a project or a pattern; its services keep running
    #[arg(long, value_name = "NAME", conflicts_with = "all_projects")]
    project_rm: Vec<String>,
    /// Add a host name
    #[arg(long, value_name = "NAME", value_parser = parse_host, conflicts_with = "all_projects")]
    host_add: Vec<String>,
    /// Remove a host name; its projects keep the routes that they have
    #[arg(long, value_name = "NAME", value_parser = parse_host, conflicts_with = "all_projects")]
    host_rm: Vec<String>,
    /// Add a port or a range
    #[arg(long, value_name = "PORT", value_parser = port_range, conflicts_with = "all_projects")]
    port_add: Vec<String>,
    /// Remove a port or a range; its projects keep the ports that they publish
    #[arg(long, value_name = "PORT", conflicts_with = "all_projects")]
    port_rm: Vec<String>,
}

fn port_range(text: &str) -> Result<String, &'static str> {
    parse_ports(text).map(|_| text.to_owned())
}

impl GrantFlags {
    /// Returns the grants of a new operator; `None` stands for all projects.
    pub(super) fn of_new_operator(
        self,
        role: OperatorRole,
    ) -> Result<Option<OperatorGrants>, Error> {
        if role != OperatorRole::Admin && self.project.is_empty() && !self.all_projects {
            return Err(Error::usage(format!(
                "a {role} needs its projects: add --project NAME for each one, or --all-projects"
            )));
        }

        GrantEdits { lists: self, ..GrantEdits::default() }.apply(role, None)
    }
}

impl GrantEdits {
    /// Returns the grants that follow from the present ones; `None` stands for all projects.
    pub(super) fn apply(
        &self,
        role: OperatorRole,
        present: Option<OperatorGrants>,
    ) -> Result<Option<OperatorGrants>, Error> {
        let lists = &self.lists;
        let edits = [
            ListEdit {
                noun: "project",
                whole: &lists.project,
                added: &self.project_add,
                removed: &self.project_rm,
            },
            ListEdit {
                noun: "host",
                whole: &lists.host,
                added: &self.host_add,
                removed: &self.host_rm,
            },
            ListEdit {
                noun: "port",
                whole: &lists.port,
                added: &self.port_add,
                removed: &self.port_rm,
            },
        ];
        if lists.all_projects {
            return Ok(None);
        }
        if edits.iter().all(ListEdit::is_empty) {
            return Ok(present);
        }

        if role == OperatorRole::Admin {
            return Err(Error::usage(
                "an admin has all projects, hosts and ports: to limit an operator, make it a deployer or a viewer",
            ));
        }
        if present.is_none() && lists.project.is_empty() {
            return Err(Error::usage(
                "the operator has all projects, hosts and ports: to limit it, name each of its projects with --project",
            ));
        }

        let mut grants = present.unwrap_or_default();
        let [projects, hosts, ports] = edits;
        projects.apply(&mut grants.projects)?;
        hosts.apply(&mut grants.hosts)?;
        ports.apply(&mut grants.ports)?;

        if grants.projects.is_empty() {
            return Err(Error::usage(
                "an operator needs a project: to withdraw all access, run `swarmctl cluster operator rm`",
            ));
        }
        Ok(Some(grants))
    }
}

/// The changes of one list.
struct ListEdit<'f> {
    noun: &'static str,
    /// Replaces the list, unless it is empty.
    whole: &'f [String],
    added: &'f [String],
    removed: &'f [String],
}

impl ListEdit<'_> {
    fn is_empty(&self) -> bool {
        self.whole.is_empty() && self.added.is_empty() && self.removed.is_empty()
    }

    fn apply(&self, list: &mut Vec<String>) -> Result<(), Error> {
        let noun = self.noun;
        if !self.whole.is_empty() {
            list.clear();
        }
        list.extend(self.whole.iter().chain(self.added).cloned());
        list.sort();
        list.dedup();

        if let Some(unknown) = self.removed.iter().find(|item| !list.contains(item)) {
            return Err(Error::usage(format!(
                "the operator has no {noun} {unknown}: write it as `swarmctl cluster operator ls` does"
            )));
        }
        list.retain(|item| !self.removed.contains(item));

        if list.len() > GRANTS_MAX {
            return Err(Error::usage(format!(
                "an operator can have at most {GRANTS_MAX} {noun}s: use a pattern or a range"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        edits: GrantEdits,
    }

    fn flags(line: &str) -> GrantEdits {
        Line::parse_from(["update"].into_iter().chain(line.split_whitespace())).edits
    }

    fn updated(present: &str, line: &str) -> Result<Option<OperatorGrants>, String> {
        let present = flags(present).lists.of_new_operator(OperatorRole::Deployer).unwrap();

        flags(line).apply(OperatorRole::Deployer, present).map_err(|error| error.to_string())
    }

    #[test]
    fn only_an_admin_is_created_without_a_word_about_projects() {
        assert_eq!(flags("").lists.of_new_operator(OperatorRole::Admin).unwrap(), None);
        assert!(flags("--project shop").lists.of_new_operator(OperatorRole::Admin).is_err());

        for role in [OperatorRole::Viewer, OperatorRole::Deployer] {
            assert!(flags("--host a.test").lists.of_new_operator(role).is_err());
            assert_eq!(flags("--all-projects").lists.of_new_operator(role).unwrap(), None);
        }
    }

    #[test]
    fn update_changes_only_the_lists_that_it_names() {
        let grants =
            updated("--project a --host a.test --port 25", "--project b --host-add B.test")
                .unwrap()
                .unwrap();

        assert_eq!(
            [grants.projects, grants.hosts, grants.ports],
            [vec!["b"], vec!["a.test", "b.test"], vec!["25"]]
        );
    }

    #[test]
    fn adding_a_project_does_not_take_all_others_away() {
        assert!(
            updated("--all-projects", "--project-add shop")
                .unwrap_err()
                .contains("has all projects")
        );
    }

    #[test]
    fn removal_that_would_have_no_effect_is_refused() {
        assert!(
            updated("--project shop-*", "--project-rm shop-1")
                .unwrap_err()
                .contains("no project shop-1")
        );
    }

    #[test]
    fn last_project_cannot_be_removed() {
        assert!(
            updated("--project shop", "--project-rm shop").unwrap_err().contains("needs a project")
        );
    }
}
