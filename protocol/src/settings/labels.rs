//! The labels `swarm.NAME`, through which clients that lack our fields, such as Docker's, write the
//! settings of services.

use super::{DEFAULT, Setting};
use crate::{release::ClientProgram, wire::ServiceSpec};

/// The label of a service that stands for a setting.
#[derive(PartialEq)]
struct SettingLabel {
    key: String,
    text: String,
}

impl Setting<ServiceSpec> {
    /// Returns the label of `spec` that stands for this setting, such as `swarm.strategy`. An alias of the
    /// setting's name counts too.
    fn label(&self, spec: &ServiceSpec) -> Option<SettingLabel> {
        let is_own = |key: &str| self.names().any(|name| key.strip_prefix("swarm.") == Some(name));

        let (key, text) = spec.annotations.as_ref()?.labels.iter().find(|(key, _)| is_own(key))?;
        Some(SettingLabel { key: key.clone(), text: text.clone() })
    }

    /// Writes the setting, and also its label if the service has one, so that the two agree.
    pub fn set_with_label(&self, spec: &mut ServiceSpec, text: &str) -> Result<(), &'static str> {
        if let Some(label) = self.label(spec) {
            spec.annotations.get_or_insert_default().labels.insert(label.key, text.to_owned());
        }
        self.set(spec, text)
    }

    /// Makes the setting and its label agree in the spec that a client has sent. Whichever of the two the
    /// client has changed wins.
    ///
    /// Only a changed label can fail. A stored label may be invalid, because Docker accepts
    /// any, and must not block other changes.
    pub(super) fn reconcile_with_label(
        &self,
        stored: Option<&ServiceSpec>,
        sent: &mut ServiceSpec,
        client: ClientProgram,
    ) -> Result<(), String> {
        let old_label = stored.and_then(|spec| self.label(spec));
        let old_value = stored.and_then(|spec| self.get(spec));
        let changed_value = self.get(sent).filter(|value| old_value.as_ref() != Some(value));

        let Some(label) = self.label(sent) else {
            // A client that does not know the setting removes it by removing the label.
            let is_unknown_to_client = client != ClientProgram::Swarmctl;
            if is_unknown_to_client && old_label.is_some() && changed_value.is_none() {
                self.set(sent, DEFAULT).ok();
            }
            return Ok(());
        };

        if old_label.as_ref() != Some(&label) {
            return self.apply_changed_label(sent, &label, changed_value);
        }
        if let Some(value) = changed_value {
            self.set_with_label(sent, &value).ok();
            return Ok(());
        }

        // Neither the label nor the setting has changed, so the label is applied, with one exception. A
        // label without its setting was stored by Docker or an early release, which checked no permissions for it.
        // If nodes apply the setting, such a label could give its author access to a node.
        let is_unchecked = self.needs_node && old_value.is_none();
        if !is_unchecked {
            self.set(sent, &label.text).ok();
        }
        Ok(())
    }

    /// Writes the setting from a label that the client has added or changed. Fails if the client
    /// has also changed the setting itself, to another value.
    fn apply_changed_label(
        &self,
        sent: &mut ServiceSpec,
        SettingLabel { key, text }: &SettingLabel,
        changed_value: Option<String>,
    ) -> Result<(), String> {
        self.set(sent, text).map_err(|why| format!("the label {key} {why}"))?;

        if let Some(value) = changed_value
            && self.get(sent).as_ref() != Some(&value)
        {
            return Err(format!(
                "the label {key} contradicts the setting {value}: remove one of them"
            ));
        }
        Ok(())
    }
}
