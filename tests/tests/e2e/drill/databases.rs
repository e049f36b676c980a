//! Three databases, and the statements with which a test writes to each and checks it.

use std::{path::Path, process::Command};

use super::project::FILES;

/// Its registry is a closed port, so that no engine looks for a public one.
pub(crate) const MARIADB_IMAGE: &str = "127.0.0.1:1/drill-mariadb:1";

pub(crate) const TABLES: &str = "create table counter (n bigint); insert into counter values (0); \
                      create table ledger (id bigint primary key, filler char(200));";

/// After each of these transactions, the ledger has the numbers from 1 to the counter.
pub(crate) const TRANSACTION: &str = "begin; update counter set n = n + 1; \
                           insert into ledger select n, n from counter; commit;";

pub(crate) const COUNT_IF_CONSISTENT: &str = "select n from counter \
                                   where n = (select count(filler) from ledger) \
                                   and n = (select max(id) from ledger);";

pub(crate) struct Database {
    pub(crate) service: &'static str,
    /// The shell command that runs the statements on its standard input, and ends at the first error.
    pub(crate) client: &'static str,
    /// The statements before those that create the tables.
    pub(crate) setup: &'static str,
    /// The statements that read every page of the ledger and of its index.
    pub(crate) self_check: &'static str,
    /// How their output ends if nothing is damaged.
    pub(crate) verdict: &'static str,
}

pub(crate) const DATABASES: [Database; 3] = [
    Database {
        service: "postgres",
        client: "psql -XAtq -v ON_ERROR_STOP=1 -h 127.0.0.1 -U postgres",
        setup: "",
        self_check: "set enable_seqscan = off; select count(*) = max(id) from ledger where id > 0;",
        verdict: "t",
    },
    Database {
        service: "mariadb",
        client: "busybox mkdir -p /data/shop; mariadb --socket=/tmp/socket --skip-column-names --unbuffered shop",
        setup: "",
        self_check: "check table ledger extended;",
        verdict: "status\tOK",
    },
    Database {
        service: "sqlite",
        client: "sqlite3 -bail -cmd '.timeout 60000' /app/shop.db",
        setup: "pragma journal_mode = wal;",
        self_check: "pragma integrity_check;",
        verdict: "ok",
    },
];

/// Writes the file system of the image of MariaDB to an archive.
pub(crate) fn pack_mariadb_image(archive: &Path) {
    let packed = Command::new(format!("{FILES}/pack-mariadb.sh")).arg(archive).status();
    assert!(packed.expect("the script starts").success(), "the image is packed");
}
