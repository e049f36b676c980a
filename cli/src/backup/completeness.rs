//! Says what a written backup lacks, and decides whether that fails the command.

use std::path::Path;

use backup::Contents;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::BackupOmission,
};
use swarm_client::Error;

use super::{BackupArguments, counted_volumes};

/// Finds out whether a backup lacks data of tasks or images that were requested, or may lack recent writes.
pub(super) fn gaps(contents: &Contents, arguments: &BackupArguments) -> Vec<Finding> {
    let mut findings = Vec::new();

    if let Some(catalog) = &contents.catalog {
        for omission in &catalog.omissions {
            let message = format!("the backup lacks {}", omission.message);
            findings.push(FindingCode::BackupIncomplete.general(message));
        }
    } else if contents.bound_volume_count > 0 {
        let volumes = counted_volumes(contents.bound_volume_count);
        let message = format!("the backup omits the data of {volumes}: --volumes includes it");
        findings.push(FindingCode::BackupIncomplete.general(message));
    }

    let header = &contents.header;
    if header.may_be_behind {
        let message =
            "there is no leader: the backup has the data of this manager, which is possibly behind";
        findings.push(FindingCode::NoLeader.general(message));
    }
    if lacks_images(contents, arguments) {
        let message = "the backup lacks images that this manager does not have: `swarmctl image ls` counts \
             their copies";
        findings.push(FindingCode::BackupIncomplete.general(message));
    }

    findings
}

pub(super) fn check(contents: &Contents, arguments: &BackupArguments) -> Result<(), Error> {
    let lacks =
        |what: &str| Err(Error::Failed(format!("the backup can be restored, but lacks {what}")));
    let Some(catalog) = &contents.catalog else { return Ok(()) };

    if catalog.has_failures() {
        return lacks("some volumes of services: fix the problems above, and make another backup");
    }
    if !arguments.require_complete {
        return Ok(());
    }

    let is_needed = |omission: &&BackupOmission| {
        let source = Path::new(&omission.source);
        let is_saved = arguments.saved_elsewhere.iter().any(|saved| source.starts_with(saved));
        !omission.is_dispensable && !is_saved
    };
    let needed = catalog.omissions.iter().filter(is_needed);
    let missing = Vec::from_iter(needed.map(|omission| omission.message.as_str()));
    if !missing.is_empty() {
        return lacks(&format!(
            "{}: save such data yourself, and name its volume or folder with --saved-elsewhere",
            missing.join("; ")
        ));
    }

    if lacks_images(contents, arguments) || contents.header.may_be_behind {
        return lacks("images or recent changes: fix the problems above, and make another backup");
    }
    Ok(())
}

fn lacks_images(contents: &Contents, arguments: &BackupArguments) -> bool {
    !arguments.no_images && contents.header.missing_blob_count > 0
}
