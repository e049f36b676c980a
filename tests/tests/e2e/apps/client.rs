//! Writes numbers with the client of an application, and checks that none of the acknowledged ones is lost.

use std::{thread, time::Duration};

use super::site::Site;
use crate::daemon::now;

/// How long an application may need to recover. The real time is printed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Client {
    /// A script with the commands `write NUMBER` and `read`.
    script: &'static str,
    last_number: u32,
    acknowledged: Vec<String>,
}

impl Client {
    pub(super) fn new(script: &'static str) -> Self {
        Self { script, last_number: 0, acknowledged: Vec::new() }
    }

    /// Writes new numbers until one is acknowledged.
    pub(super) fn write(&mut self, site: &Site, occasion: &str) {
        let start = now();
        let number = persist(occasion, || {
            self.last_number += 1;
            let number = self.last_number.to_string();
            site.shell(self.script, &["write", &number]).map(|_| number)
        });

        self.acknowledged.push(number);
        eprintln!("== {occasion}: a write succeeds after {:.1?}", start.elapsed());
    }

    /// Writes a number, and finds all earlier ones.
    pub(super) fn check(&mut self, site: &Site, occasion: &str) {
        self.write(site, occasion);

        let stored = persist(occasion, || site.shell(self.script, &["read"]));
        for number in &self.acknowledged {
            assert!(
                stored.lines().any(|line| line == number),
                "{occasion}: {number} is not among {stored:?}"
            );
        }
    }
}

fn persist(occasion: &str, mut attempt: impl FnMut() -> Result<String, String>) -> String {
    let deadline = now() + RECOVERY_TIMEOUT;
    loop {
        match attempt() {
            Ok(output) => return output,
            Err(error) => assert!(now() < deadline, "{occasion}: the client fails: {error}"),
        }
        thread::sleep(RETRY_DELAY);
    }
}
