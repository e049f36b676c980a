//! Cluster volumes.

use serde_json::json;

use super::{IdleNode, await_status, get, request};
use crate::{
    checks::require,
    daemon::{Place, eventually},
};

#[test]
fn cluster_volumes_are_created_listed_updated_and_removed() {
    let node = IdleNode::start(Place::here("m1"));
    node.0.swarmctl("cluster init --listen-addr 127.0.0.1:0");
    let socket = node.socket();
    let access = json!({ "Scope": "single", "Sharing": "none", "MountVolume": {} });
    let spec = json!({ "Group": "db", "AccessMode": access });
    let volume = json!({ "Name": "data", "Driver": "folders", "ClusterVolumeSpec": spec });
    let post = |line: &str, body: String| request(&socket, line, &body).expect("an answer");
    let created = post("POST /volumes/create", volume.to_string());
    assert_eq!(created.0, 201, "{}", created.1);
    assert_eq!(get(&socket, "/volumes")["Volumes"][0]["Name"], "data");

    // The leader records in the volume that its plugin is missing. If that write comes between the
    // read and the update below, the update is out of sequence and has to be repeated.
    eventually("an update of the volume", || {
        let mut shown = get(&socket, "/volumes/data")["ClusterVolume"].take();
        assert_eq!(shown["Spec"]["Group"], "db");
        shown["Spec"]["Availability"] = "drain".into();

        let line = format!("PUT /volumes/data?version={}", shown["Version"]["Index"]);
        let (status, text) = post(&line, json!({ "Spec": shown["Spec"] }).to_string());
        assert!(status == 200 || text.contains("out of sequence"), "{text}");
        require(status == 200, text)
    });
    assert!(node.0.swarmctl("volume inspect data").to_lowercase().contains("drain"));

    await_status(&socket, "DELETE /volumes/data?force=1", 204);
    await_status(&socket, "GET /volumes/data", 404);
}
