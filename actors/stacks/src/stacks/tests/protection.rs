//! Who can change the protection of a project, and doubts about its name.

use protocol::{
    facts::labels::COMPOSE_LABEL,
    finding::Finding,
    swarm::{DataFacts, ProjectData, ProjectFacts, ProjectOrigin},
};

use super::*;

impl StackRig {
    fn up(&mut self, data: DataFacts, author: &RevisionAuthor) -> Result<(), Error> {
        let request = self.request_of_project(data);
        self.submit(request, author)
    }

    fn request_of_project(&mut self, data: DataFacts) -> DeployStackRequest {
        let mut request = self.request(CONTAINER);
        let annotations = request.services[0].spec.as_mut().unwrap().annotations.as_mut().unwrap();
        annotations.labels.insert(COMPOSE_LABEL.into(), "true".into());

        request.facts = Some(ProjectFacts { data: Some(data.into()), ..Default::default() });
        request
    }

    fn record(&self) -> ProjectData {
        self.view.project_data(STACK).unwrap()
    }
}

fn protecting(protects: Option<bool>) -> DataFacts {
    DataFacts { protects, ..Default::default() }
}

#[test]
fn only_an_admin_who_says_so_lifts_the_protection() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();
    rig.up(protecting(Some(true)), &deployer).unwrap();

    rig.up(protecting(None), &admin()).unwrap();
    rig.up(protecting(Some(false)), &deployer).unwrap_err();
    assert!(rig.record().is_protected);

    rig.up(protecting(Some(false)), &admin()).unwrap();
    assert!(!rig.record().is_protected);
}

#[test]
fn other_repository_is_refused_until_it_names_the_project() {
    let from = |remote: &'static str, is_named_by_caller| DataFacts {
        origin: Some(ProjectOrigin { remote_hash: remote.into(), ..Default::default() }),
        is_named_by_caller,
        ..Default::default()
    };
    let mut rig = StackRig::new();
    rig.up(from("shop", false), &admin()).unwrap();

    let refusal = rig.up(from("blog", false), &admin()).unwrap_err().to_string();

    assert!(refusal.contains("another Git repository"), "{refusal}");
    rig.up(from("blog", true), &admin()).unwrap();
}

#[test]
fn existing_project_does_not_become_disposable() {
    let mut rig = StackRig::with_revision(CONTAINER);
    let deployer = rig.add_deployer();
    rig.settle();

    rig.up(DataFacts { is_disposable: true, ..Default::default() }, &deployer).unwrap_err();
}

#[test]
fn deployer_cannot_move_the_paths_that_a_rollback_mounts() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();

    let request = rig.request_of_project(DataFacts::default());
    let mut prepared = prepared_as(&request, ProjectRecord::default());
    prepared.moved_folders.insert("/srv/shop".into(), "/etc".into());
    rig.submit_project(request, prepared, &deployer).unwrap();

    assert!(rig.record().moved_folders.is_empty());
}

#[test]
fn client_cannot_record_a_moved_folder() {
    let mut rig = StackRig::new();

    let moved_folders = [("/srv/shop".into(), "/srv/blog".into())].into();
    rig.up(DataFacts { moved_folders, ..Default::default() }, &admin()).unwrap();

    assert!(rig.record().moved_folders.is_empty());
}

#[test]
fn protected_preview_is_warned_of() {
    let mut rig = StackRig::new();
    let deployer = rig.add_deployer();

    let mut request = rig.request(CONTAINER);
    let data = DataFacts { is_disposable: true, ..protecting(Some(true)) };
    request.facts = Some(ProjectFacts { data: Some(data.into()), ..Default::default() });

    let StackRig { view, random } = &mut rig;
    let submission = Submission::deployment(view, request, deployer, CLIENT, NOW, random).unwrap();

    let findings = submission.outline().findings;
    let is_about_flag =
        |finding: &Finding| finding.message.starts_with("--disposable has no effect");
    assert!(findings.iter().any(is_about_flag), "{findings:?}");
}
