//! Records what only a service says about its objects, before that service is removed.

use actors_state::store::{Transaction, View};
use protocol::{
    objects::Service,
    operator::{self, Operator, OperatorRole},
    operator_grants::matches,
    swarm::{ObjectSharing, OperatorGrants, SharedKind},
    wire::Annotations,
};

use super::{
    ownership::{OwnedObject, VolumeOwners, has_binding, is_ambiguous},
    sharing::{objects_of, store},
};

/// How many records the removal of one service writes, so that it still fits into its transaction.
const RECORDS_MAX: usize = 16;

/// Lets a limited operator deploy the service again, with the same objects. Beyond the limits, an admin has to share the rest.
pub fn keep_uses(tx: &mut Transaction, service: &Service) {
    // The job of a run names its project only in its container, and uses what its service does.
    let Some(project) = service.spec.annotations.as_ref().and_then(Annotations::owning_project)
    else {
        return;
    };
    let mut objects = objects_of(tx, &VolumeOwners::new(tx), service);
    objects.retain(|object| {
        if object.owner == project {
            would_lose_owner(tx, object)
        } else {
            !is_shared_with(tx, object, project)
        }
    });
    if objects.is_empty() {
        return;
    }

    let deployers = limited_deployers(tx);
    if deployers.is_empty() {
        return;
    }
    // A preview never returns, and each one would add its name.
    let is_preview =
        tx.project_data(project).is_some_and(|record| !record.disposable_by.is_empty());
    let needs_sharing = !is_preview && deployers.iter().any(|grants| grants.has_project(project));

    for object in objects.iter().take(RECORDS_MAX) {
        let mut projects = object.shared_with(tx);
        if object.owner != project {
            if !needs_sharing {
                continue;
            }
            projects.push(project.to_owned());
        }
        store(tx, object, &ObjectSharing { owner: object.owner.clone(), projects }).ok();
    }
}

fn is_shared_with(view: &View, object: &OwnedObject, project: &str) -> bool {
    object.shared_with(view).iter().any(|pattern| matches(pattern, project))
}

/// Whether an object is a volume whose owner must be recorded. The record of a project lists only its bound volumes, and a
/// plain stack has none.
fn would_lose_owner(view: &View, object: &OwnedObject) -> bool {
    if object.kind != SharedKind::SharedVolume
        || view.state_version::<ObjectSharing>(&object.sharing_key()).is_some()
    {
        return false;
    }

    // An unbound volume counts as new afterwards, which matters only if another project could have its name.
    if has_binding(view, &object.name) {
        view.project_data(&object.owner).is_none()
    } else {
        is_ambiguous(&object.name)
    }
}

fn limited_deployers(view: &View) -> Vec<OperatorGrants> {
    let resources = view.resources().filter(|resource| resource.body.kind == operator::KIND);
    let deployers = resources
        .filter_map(|resource| Operator::of(&resource.body))
        .filter(|operator| operator.role == OperatorRole::Deployer);

    deployers.filter_map(|deployer| deployer.grants).collect()
}
