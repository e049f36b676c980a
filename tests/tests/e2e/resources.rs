//! Extensions and resources: their commands.

use std::fs;

use serde_json::{Value, json};

use crate::daemon::Daemon;

#[test]
fn resources_are_created_changed_and_removed() {
    let daemon = Daemon::start();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, data: &[u8]| {
        let path = folder.path().join(name);
        fs::write(&path, data).expect("a file");
        path.display().to_string()
    };
    let (first, large) = (file("first", b"at 3"), file("large", &vec![0; 1_024_000]));
    let backup = daemon.swarmctl("extension create backup --description saves --label a=b");
    daemon.swarmctl("extension create alert");
    assert_eq!(daemon.swarmctl("extension ls -q").lines().count(), 2);
    assert!(daemon.swarmctl("extension ls").contains(" backup "));
    let page = daemon.swarmctl("extension inspect Backup");
    assert!(page.contains(&backup) && page.ends_with(": saves\n"), "{page}");

    let create = format!("resource create nightly --kind backup --file {first} --type-url text");
    let id = daemon.swarmctl(&create);
    daemon.swarmctl("resource create full --kind alert");
    assert_eq!(daemon.swarmctl("resource ls -q --filter kind=backup"), id);
    assert_eq!(daemon.swarmctl("resource update nightly --label-add a=b"), id);
    assert_eq!(daemon.swarmctl("resource inspect nightly --payload"), "at 3");
    daemon.swarmctl(&format!("resource update nightly --file {}", file("second", b"at 4")));
    let page = daemon.swarmctl("resource inspect nightly --format json");
    let page: Value = serde_json::from_str(&page).expect("JSON");
    assert_eq!(page["resource"]["annotations"]["labels"], json!({ "a": "b" }));
    assert_eq!(page["resource"]["payload"], json!({ "type_url": "text", "value": "YXQgNA==" }));

    let listed = daemon.swarmctl("resource ls --format json");
    for (line, error) in [
        ("extension create service", "extension service already exists"),
        ("extension rm other", "extension other not found"),
        (
            "extension rm backup",
            "cannot delete extension because objects of this type exist in the data store",
        ),
        ("resource create weekly --kind other", "Kind other is not registered"),
        (&*create, "A resource with name nightly already exists"),
        ("resource update nightly", "no changes detected"),
        (
            &*format!("resource update nightly --file {large}"),
            "a payload must be less than 1024000 bytes",
        ),
        ("resource inspect other", "resource other not found"),
    ] {
        assert_eq!(daemon.refused(line), format!("Error: {error}"), "{line}");
    }
    assert_eq!(daemon.swarmctl("resource ls --format json"), listed);

    assert_eq!(daemon.swarmctl("resource rm nightly full"), "nightly\nfull\n");
    daemon.swarmctl("extension rm backup alert");
    assert_eq!(daemon.swarmctl("extension ls -q"), "");
}
