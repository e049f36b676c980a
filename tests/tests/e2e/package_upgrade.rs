//! The maintainer scripts of the package, with the real dpkg in a root folder of the test.

use std::process::Command;

use tempfile::TempDir;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/debian");

/// Builds `old.deb` with the backup files of release 0.6 and `new.deb` with the scripts, and installs the first.
const PREPARATION: &str = r#"
    mkdir -p old/DEBIAN old/usr/bin old/lib/systemd/system old/etc/default new/DEBIAN root/var/lib/dpkg
    for package in old:0.6.0 new:0.7.0; do
        printf 'Package: swarmd\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' \
            "${package#*:}" >"${package%:*}/DEBIAN/control"
    done

    touch old/usr/bin/swarm-backup old/lib/systemd/system/swarm-backup.service old/lib/systemd/system/swarm-backup.timer
    echo '#RESTIC_REPOSITORY=' >old/etc/default/swarm-backup
    echo /etc/default/swarm-backup >old/DEBIAN/conffiles
    for script in preinst postinst postrm; do
        install "$SCRIPTS/swarmd.$script" "new/DEBIAN/$script"
    done

    dpkg-deb --build old >&2
    dpkg-deb --build new >&2
    dpkg --install old.deb"#;

const CONFIGURE: &str = "echo RESTIC_REPOSITORY=/srv >>root/etc/default/swarm-backup";

/// Runs a script after the installation of the old package. Returns how many of the script and its two units exist then.
#[track_caller]
fn files_after(script: &str) -> usize {
    let folder = TempDir::new().expect("a folder");
    let script = format!(
        r#"umask 022; PATH=$PATH:/usr/sbin:/sbin
        dpkg() {{ command dpkg --root "$PWD/root" --log /dev/null --force-not-root --force-script-chrootless "$@" >&2; }}
        {PREPARATION}
        {script}
        find root -type f -name 'swarm-backup*' ! -path 'root/etc/*'"#
    );

    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).env("SCRIPTS", SCRIPTS).current_dir(folder.path());
    let output = shell.output().expect("sh starts");

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().count()
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs debhelper: --features engine")]
fn upgrade_keeps_the_script_that_is_in_use_at_every_step() {
    let finished = "dpkg --install new.deb
        grep -q /srv root/etc/default/swarm-backup
        test ! -s root/var/lib/dpkg/diversions";
    let repeated = "dpkg --install new.deb; dpkg --install new.deb";
    let taken_back = "dpkg --install new.deb; dpkg --install old.deb";

    for steps in ["dpkg --unpack new.deb", finished, repeated, taken_back] {
        assert_eq!(files_after(&format!("{CONFIGURE}\n{steps}")), 3, "{steps}");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs debhelper: --features engine")]
fn failed_upgrade_leaves_no_diversion() {
    let failing = "echo false >>new/DEBIAN/preinst
        dpkg-deb --build new >&2
        if dpkg --install new.deb; then exit 1; fi
        test ! -s root/var/lib/dpkg/diversions";

    assert_eq!(files_after(&format!("{CONFIGURE}\n{failing}")), 3);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs debhelper: --features engine")]
fn script_leaves_if_it_is_unused_or_the_package_is_removed() {
    assert_eq!(files_after("dpkg --install new.deb"), 0);
    assert_eq!(
        files_after(&format!("{CONFIGURE}; dpkg --install new.deb; dpkg --remove swarmd")),
        0
    );
}
