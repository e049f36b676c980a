//! What a restore refuses before it reaches a destination.

use std::path::Path;

use super::newest_backup::NewestBackup;

#[tokio::test]
async fn endless_file_is_no_recovery_file() {
    let found = Box::pin(NewestBackup::find(Path::new("/dev/zero"))).await;
    let error = found.map(drop).unwrap_err();

    assert!(error.to_string().contains("larger than"), "{error}");
}
