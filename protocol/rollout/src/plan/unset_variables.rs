//! Stops a deployment in which a variable that is not set would empty a value of a deployed service, as happens in a
//! clone without its `.env`.

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{UnsetVariable, unset_variable::Setting},
    wire::ServiceSpec,
};

use super::snapshot::ClusterFacts;

/// Returns a harm for each of the `unset` variables whose value a deployed service would lose. It quotes no value.
pub fn emptied_values(
    wanted: &[&ServiceSpec],
    unset: &[UnsetVariable],
    cluster: &ClusterFacts<'_>,
) -> Vec<Finding> {
    let mut harms = Vec::new();

    for spec in wanted {
        let Some(deployed) = cluster.deployed_spec(spec.name()) else { continue };

        for gap in unset.iter().filter(|gap| gap.service == spec.name()) {
            let old = value_around(gap, deployed);
            let new = value_around(gap, spec);
            if lacks_parts_of(&new, &old) || had_value_at(&gap.seam, &old) {
                harms.push(describe(gap));
            }
        }
    }
    harms
}

/// Returns the value in which a variable stands. It is empty if the spec lacks that setting.
fn value_around(gap: &UnsetVariable, spec: &ServiceSpec) -> String {
    let Some(container) = spec.container() else { return String::new() };

    match gap.setting() {
        Setting::Environment => {
            let mut entries = container.env.iter().filter_map(|entry| entry.split_once('='));
            let entry = entries.find(|(key, _)| *key == gap.key);
            entry.map(|(_, value)| value.to_owned()).unwrap_or_default()
        }
        Setting::Label => container.labels.get(&gap.key).cloned().unwrap_or_default(),
        Setting::Command => [container.command.concat(), container.args.concat()].concat(),
        Setting::HealthCheck => {
            container.healthcheck.as_ref().map(|check| check.test.concat()).unwrap_or_default()
        }
        Setting::PortAddresses => {
            let limits = spec.task.iter().flat_map(|task| task.instructions().port_addresses());
            limits.map(|limit| limit.address).collect()
        }
    }
}

/// Whether `new` is `old` with some of its characters left out. Any other difference is an edit of the files, beside a
/// variable that may have been unset before.
pub fn lacks_parts_of(new: &str, old: &str) -> bool {
    let mut remaining = old.chars();
    let occur_in_order = new.chars().all(|kept| remaining.any(|sign| sign == kept));

    occur_in_order && new.len() < old.len()
}

/// Whether the two signs around a variable both occur in the `old` value, but never next to each other. That shows a loss
/// although other variables of the value fall back to their defaults.
fn had_value_at(seam: &str, old: &str) -> bool {
    // The words of a command have lost the spaces between them.
    let is_reliable = !seam.is_empty() && !seam.contains([' ', '"', '\'']);

    is_reliable && lacks_parts_of(seam, old) && !old.contains(seam)
}

fn describe(gap: &UnsetVariable) -> Finding {
    let UnsetVariable { service, variable, key, .. } = gap;

    let setting = match gap.setting() {
        Setting::Environment => format!("{key} in its environment"),
        Setting::Label => format!("its label {key}"),
        Setting::Command => "its command".to_owned(),
        Setting::HealthCheck => "its health check".to_owned(),
        Setting::PortAddresses => "the address of a port".to_owned(),
    };
    harm(service, variable, &setting)
}

/// Returns the harm that a `setting` of a service or config loses the value of a variable.
pub fn harm(owner: &str, variable: &str, setting: &str) -> Finding {
    let statement =
        format!("the variable {variable} is not set, so {setting} loses the deployed value");
    let remedy = format!(
        "set the variable, in .env or in the environment; to clear the value, write {variable}= there"
    );

    FindingCode::VariableUnset.of_service(owner, statement).with_remedy(remedy).as_harm()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_with_a_gap_lacks_parts_of_the_deployed_one() {
        assert!(lacks_parts_of("", "secret"));
        assert!(lacks_parts_of("pg://app:@db", "pg://app:secret@db"));
    }

    #[test]
    fn seam_shows_a_value_that_the_deployment_has() {
        assert!(had_value_at(":@", "pg://app:secret@db"));
        assert!(!had_value_at(":@", "pg://app:@db"));
        assert!(!had_value_at(":@", "pg://db"));
    }

    #[test]
    fn unchanged_or_edited_value_lacks_nothing() {
        assert!(!lacks_parts_of("", ""));
        assert!(!lacks_parts_of("pg://app:@db", "pg://app:@db"));
        assert!(!lacks_parts_of("pg://app:@pg", "pg://app:@database"));
    }
}
