//! Whose the output of a task is once that task is removed, and which of these logs a client selects.

use crate::{
    objects::Node,
    release::{NodeProgram, ReleaseAge},
    swarm::{KeptLogSelector, LogOrigin},
    wire::Task,
};

impl LogOrigin {
    pub fn of(task: &Task) -> Self {
        let service = task.service_annotations.as_ref();

        Self {
            task_id: task.id.clone(),
            node_id: task.node_id.clone(),
            service_id: task.service_id.clone(),
            service_name: service.map(|service| service.name.clone()).unwrap_or_default(),
            slot: task.slot,
            project: task.owning_project().unwrap_or_default().to_owned(),
        }
    }

    /// Returns the name of the task, such as `web.2`.
    pub fn task_name(&self) -> String {
        format!("{}.{}", self.service_name, self.slot)
    }
}

impl Node {
    /// Whether it keeps the output of its removed tasks.
    pub fn keeps_logs(&self) -> bool {
        let program = self.program();
        program.has_extensions() && program != NodeProgram::Swarmd(ReleaseAge::Previous)
    }
}

impl KeptLogSelector {
    /// Whether it selects some replica of a service. A selector without names selects nothing.
    pub fn selects_service(&self, project: &str, service_name: &str) -> bool {
        let is_in_project = self.project.is_empty() || self.project == project;

        if self.service_names.is_empty() {
            return !self.project.is_empty() && is_in_project;
        }
        is_in_project && self.service_names.iter().any(|name| name == service_name)
    }

    pub fn selects(&self, origin: &LogOrigin) -> bool {
        let has_slot = self.slot.is_none_or(|slot| slot == origin.slot);

        has_slot && self.selects_service(&origin.project, &origin.service_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_must_match_each_field_that_is_set() {
        let origin = LogOrigin {
            project: "shop".into(),
            service_name: "shop_a_b".into(),
            slot: 2,
            ..Default::default()
        };
        let selects = |project: &str, names: &[&str], slot| {
            let service_names = names.iter().map(|&name| name.to_owned()).collect();
            KeptLogSelector { project: project.into(), service_names, slot }.selects(&origin)
        };

        assert!(selects("shop", &[], None));
        assert!(selects("", &["shop_a_b"], Some(2)));
        assert!(!selects("shop_a", &["shop_a_b"], None));
        assert!(!selects("shop", &["shop_db"], None));
        assert!(!selects("shop", &[], Some(1)));
        assert!(!selects("", &[], None));
    }
}
