//! The placement and the warnings of projects that use Traefik.

use super::*;

#[test]
fn traefik_runs_beside_the_containers_with_its_labels_or_gets_a_warning() {
    let services = "proxy: {image: traefik, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}, \
                    web: {image: w, labels: [traefik.enable=true]}";

    assert_eq!(placement(services, with_homes(&[])).unwrap(), "node.id==n1 node.id==n1");

    let apart = placement(services, with_homes(&[("p_web", "n2")])).unwrap();
    assert!(apart.contains("p_web: Traefik sees only the containers of its own node"), "{apart}");
}

#[test]
fn service_in_several_networks_must_name_that_of_traefik() {
    for (label, expected) in [("enable=true", true), ("docker.network=p_front", false)] {
        let folder = checkout("");
        let file = format!(
            "{{services: {{a: {{image: a, labels: [traefik.{label}], networks: [front, back]}}}}, \
             networks: {{front: {{}}, back: {{}}}}}}"
        );
        fs::write(folder.path().join("compose.yml"), file).unwrap();

        let planned = Cluster::default().plan(folder.path(), N1).unwrap();

        assert_eq!(planned.warnings.concat().contains("several networks"), expected);
    }
}
