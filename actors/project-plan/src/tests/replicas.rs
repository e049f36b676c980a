//! Where a removed service returns to. Its replica has had a volume of its image at `/state`, on the node `far`.

use protocol::{
    swarm::{
        ImagePaths, MountSource, PrepareRequest, ProjectCheckout, StackService, mount_source::Kind,
    },
    wire::{Mount, Node, NodeSpec, mount::Type, node_status::State},
};

use super::{deployment::node_with_engine, service};
use crate::{DeployedProject, deployment::prepare};

fn ready_node(id: &str) -> Node {
    let mut node = Node { spec: Some(NodeSpec::default()), ..node_with_engine(id) };
    node.status.get_or_insert_default().set_state(State::Ready);
    node
}

/// Deploys `web` with `./data` from the node `near`, and returns its constraints.
fn constraints_with(new_image: Option<&[&str]>) -> Vec<String> {
    let mut spec = service("web").spec.unwrap();
    spec.container_mut().unwrap().mounts.push(Mount {
        r#type: Type::Bind.into(),
        source: "/srv/shop/data".into(),
        target: "/data".into(),
        ..Default::default()
    });
    let source = MountSource {
        written_path: Some("./data".into()),
        resolved_path: "/srv/shop/data".into(),
        kind: Kind::Folder.into(),
        ..Default::default()
    };
    let checkout = ProjectCheckout {
        folder: "/srv/shop".into(),
        node_id: "near".into(),
        sources: [("/srv/shop/data".to_owned(), source)].into(),
        ..Default::default()
    };

    let mut request = PrepareRequest {
        project: "shop".into(),
        checkout: Some(checkout),
        services: vec![StackService { spec: Some(spec), ..Default::default() }],
        ..Default::default()
    };
    if let Some(paths) = new_image {
        let paths = paths.iter().map(|&path| path.to_owned()).collect();
        request.images.insert("web".into(), ImagePaths { paths });
    }

    let project = DeployedProject {
        nodes: vec![ready_node("near"), ready_node("far")],
        slot_nodes: [("web".to_owned(), [(1, "far".to_owned())].into())].into(),
        ..Default::default()
    };
    let preparation = prepare(request, &project).preparation;

    assert_eq!(preparation.refusal, None);
    preparation.services[0].spec.as_ref().unwrap().constraints().to_vec()
}

#[test]
fn replica_is_not_drawn_away_from_a_volume_that_its_image_may_declare() {
    assert!(constraints_with(None).is_empty());
    assert!(constraints_with(Some(&["/state"])).is_empty());
}

#[test]
fn replica_whose_image_gives_it_no_volume_any_more_runs_beside_the_project_folder() {
    assert_eq!(constraints_with(Some(&[])), ["node.id==near"]);
    assert_eq!(constraints_with(Some(&["/data"])), ["node.id==near"]);
}
