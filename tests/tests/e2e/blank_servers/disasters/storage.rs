//! Where a test cluster keeps its backups, and which restic it has. Two variables select that.

use std::{env, fs, net::TcpListener};

use crate::{
    backup_servers::{S3_KEY_ID, S3_SECRET, S3Server, SftpServer},
    blank_servers::machines::{Machines, number_of},
    network::within,
};

pub(super) enum Storage {
    /// A folder that all machines share.
    Folder,
    Sftp(SftpServer),
    S3(S3Server),
}

impl Storage {
    /// Starts the server that `SWARM_DRILL_DESTINATION` names, at the address of the laptop.
    pub(super) fn start(machines: &Machines) -> Self {
        let laptop = machines.network.file(number_of("laptop"));
        let address = machines.address_of("laptop");
        fs::create_dir(machines.path("offsite")).expect("a folder");

        match env::var("SWARM_DRILL_DESTINATION").unwrap_or_default().as_str() {
            "" | "folder" => Self::Folder,
            "sftp" => {
                let listener =
                    within(&laptop, || TcpListener::bind((&*address, 0))).expect("a port");
                let server = SftpServer::on(listener, &machines.path("sftp"));

                let authorized_keys = machines.path("sftp/home/.ssh/authorized_keys");
                fs::copy(machines.path("key.pub"), authorized_keys).expect("a copy");
                Self::Sftp(server)
            }
            "s3" => Self::S3(within(&laptop, || S3Server::on(&address))),
            other => panic!("SWARM_DRILL_DESTINATION must be folder, sftp or s3, not {other}"),
        }
    }

    /// Returns the line for the laptop that makes this the destination of its cluster.
    pub(super) fn init_command(&self, machines: &Machines) -> String {
        let init = "swarmctl backup init --keep-all";

        match self {
            Self::Folder => format!("{init} {}", machines.path("offsite").display()),
            Self::Sftp(server) => format!("{init} sftp://root@{}/swarm", server.address),
            Self::S3(server) => format!(
                "AWS_ACCESS_KEY_ID={S3_KEY_ID} AWS_SECRET_ACCESS_KEY={S3_SECRET} {init} {}",
                server.keys().destination
            ),
        }
    }
}

/// Gives some servers the restic that `SWARM_DRILL_RESTIC` names, in place of that of Debian.
pub(super) fn install_restic(machines: &Machines, servers: &[&str]) {
    let program = match env::var("SWARM_DRILL_RESTIC").unwrap_or_default().as_str() {
        "" | "debian" => return,
        "0.18" => env::var("SWARM_TEST_RESTIC").expect("SWARM_TEST_RESTIC names restic"),
        other => panic!("SWARM_DRILL_RESTIC must be debian or 0.18, not {other}"),
    };

    for server in servers {
        machines.run(&format!("ssh root@{server} ln -s {program} /usr/local/sbin/restic"));
        machines.run(&format!("ssh root@{server} restic version | grep 'restic 0.18'"));
    }
}
