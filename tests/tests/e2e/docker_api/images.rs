//! Tags that are pinned to digests, on a node without an engine.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use serde_json::{Value, json};
use tokio::sync::watch;

use super::{IdleNode, get};
use crate::daemon::Place;

/// Serves a list of manifests under every tag, for the architecture in `tagged`; without one, an error.
fn serve(listener: &TcpListener, tagged: &watch::Receiver<&'static str>) {
    for client in listener.incoming().map_while(Result::ok) {
        let mut reader = BufReader::new(&client);
        // The first attempt is encrypted.
        if reader.fill_buf().is_ok_and(|bytes| bytes.starts_with(b"GET")) {
            reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let architecture = *tagged.borrow();
            let status = if architecture.is_empty() { "503 Down" } else { "200 OK" };
            let list = json!({ "manifests": [{ "platform": { "architecture": architecture, "os": "linux" } }] });
            write!(&client, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{list}").ok();
        }
    }
}

#[test]
fn moved_tag_updates_a_service_and_a_failed_look_up_warns() {
    let (listener, (tag, tagged)) =
        (TcpListener::bind("127.0.0.1:0").expect("a port"), watch::channel("amd64"));
    let image = format!("{}/app:1", listener.local_addr().expect("it is bound"));
    thread::spawn(move || serve(&listener, &tagged));
    let node = IdleNode::start(Place::here("m"));
    node.0.swarmctl("cluster init");
    let file = node.socket().with_file_name("stack.yml");
    fs::write(&file, format!("services: {{a: {{image: '{image}', deploy: {{replicas: 0}}}}}}"))
        .expect("a file");
    let deploy =
        |flags: &str| node.0.swarmctl(&format!("stack deploy {flags} -c {} s", file.display()));
    let pinned = |service: &str| {
        let task =
            get(&node.socket(), &format!("/services/{service}"))["Spec"]["TaskTemplate"].take();
        json!([task["ContainerSpec"]["Image"], task["Placement"]["Platforms"][0]["Architecture"]])
    };
    let current = || {
        let found = get(&node.socket(), &format!("/distribution/{image}/json"));
        let digest = found["Descriptor"]["digest"].as_str().expect("a digest");
        json!([format!("{image}@{digest}"), found["Platforms"][0]["architecture"]])
    };

    deploy("");
    node.0.swarmctl(&format!("service create --name b --replicas 0 --resolve-image {image}"));
    node.0.swarmctl(&format!("service create --name c --replicas 0 {image}"));
    let first = current();
    assert_eq!(["s_a", "b", "c"].map(pinned), [first.clone(), first, json!([image, Value::Null])]);
    assert!(deploy("").starts_with("Keeping"));

    tag.send_replace("arm64");
    assert!(
        ["changed", "never"]
            .iter()
            .all(|when| deploy(&format!("--resolve-image {when}")).starts_with("Keeping"))
    );
    assert!(deploy("").starts_with("Updating"));
    node.0.swarmctl(&format!("service update b --resolve-image --image {image}"));
    node.0.swarmctl("service update c --resolve-image --platform linux/riscv64");
    assert_eq!(pinned("c")[1], "riscv64");
    let second = current();
    assert_eq!(second[1], "arm64");
    assert_eq!(["s_a", "b"].map(pinned), [second.clone(), second.clone()]);

    tag.send_replace("");
    let output = node.0.run_words(&["stack", "deploy", "-c", &file.display().to_string(), "s"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("is not resolved to a digest"), "{said}");
    assert_eq!(pinned("s_a"), second);
}
