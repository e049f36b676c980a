//! One-off runs. Each leaves its container under the name [`RUN`], so that the oracle can read and write through it.

use project_plan::container_places::{ContainerPlaces, PlaceOnNode};
use protocol::{harm, objects::Service, swarm::StartRunRequest};
use rollout::plan::run_data::{CheckoutRole, writes_of_other_checkout};

use super::{
    super::{
        cluster::MANAGER,
        project::{ROWS, spec},
    },
    checkout::Origin,
    deployments::UpCommand,
    files::{TOOL, volume},
    world::{StoredService, World},
};

pub(super) const RUN: &str = "shop_run";

impl World {
    /// Starts a run of a deployed service, with the mounts that `up` would give it. Fails with the refusal.
    pub(super) fn run(&mut self, service: &str, command: UpCommand) -> Result<(), String> {
        let checkout = self.check_out(command.origin);
        let mut request = self.request(command, &checkout);
        let others = request
            .services
            .extract_if(.., |one| one.spec.as_ref().is_some_and(|spec| spec.name() != service));
        request.unselected_services = others.collect();

        let role = if command.origin == Origin::ScratchClone {
            CheckoutRole::BesideLast(Origin::Manager.folder().display().to_string())
        } else {
            CheckoutRole::Last
        };
        let harms = writes_of_other_checkout(&request, &self.store.places.places, &role);
        harm::check(&harms, &[]).map_err(|refusal| refusal.to_string())?;

        let preparation = self.prepare(request)?.preparation;
        for upload in &preparation.folders {
            let Some(volume) = self.volumes.get_mut(&upload.volume) else { continue };

            let wanted = checkout.files(&upload.source);
            volume.files.merge_for_run(&mut volume.record, &wanted).ok_or("a file is contested")?;
        }
        self.survive_power_cut();

        let planned = self.specs_with_secrets(&preparation, &checkout).pop().ok_or("no spec")?;
        let source = StoredService { id: self.store.services[service].id.clone(), spec: planned };
        let job_spec = StartRunRequest::default().job_spec(&Service::from(source.to_wire()));

        let job = StoredService { id: RUN.to_owned(), spec: job_spec };
        let node_id = self.node_for(&job);
        self.create_container(RUN, &job, node_id);
        Ok(())
    }

    /// Starts `run -v VOLUME:/db -v $PWD:/out tool` on the manager. Fails with the refusal.
    pub(super) fn run_with_volume(&mut self, name: &str) -> Result<(), String> {
        let folder = Origin::Manager.folder().display().to_string();
        let node_id = self.bindings().remove(name).ok_or("the volume is not bound")?;
        let places = ContainerPlaces {
            path: Some(PlaceOnNode { name: folder, node_id: MANAGER.to_owned() }),
            volumes: vec![PlaceOnNode { name: name.to_owned(), node_id }],
        };
        if let Some(scattered) = places.find_scattered() {
            return Err(format!("{} is on another node", scattered.stray.name));
        }
        self.survive_power_cut();

        let job = StoredService { id: RUN.to_owned(), spec: spec(TOOL, vec![volume(name, ROWS)]) };
        self.create_container(RUN, &job, MANAGER.to_owned());
        Ok(())
    }
}
