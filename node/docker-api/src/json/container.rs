//! The container of a task spec.

use node_containers::tmpfs_flags;
use protocol::wire::{
    self, config_reference,
    container_spec::Ulimit,
    mount::{BindOptions, TmpfsOptions, VolumeOptions},
    privileges::{CredentialSpec, credential_spec::Source},
    secret_reference,
};

use super::fields::{EnumNames, Fields, JsonObject, take_variant};

const ISOLATION: EnumNames =
    EnumNames { kind: "Isolation", names: &["default", "process", "hyperv"] };
const MOUNT_TYPE: EnumNames =
    EnumNames { kind: "MountType", names: &["bind", "volume", "tmpfs", "npipe", "cluster"] };
const CONSISTENCY: EnumNames =
    EnumNames { kind: "Consistency", names: &["default", "consistent", "cached", "delegated"] };
const PROPAGATION: EnumNames = EnumNames {
    kind: "MountPropagation",
    names: &["rprivate", "private", "rshared", "shared", "rslave", "slave"],
};
const SECCOMP: EnumNames =
    EnumNames { kind: "SeccompMode", names: &["default", "unconfined", "custom"] };
const APP_ARMOR: EnumNames = EnumNames { kind: "AppArmorMode", names: &["default", "disabled"] };

impl JsonObject for wire::ContainerSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Image", &mut self.image);
        f.field("Labels", &mut self.labels);
        f.field("Command", &mut self.command);
        f.field("Args", &mut self.args);
        f.field("Hostname", &mut self.hostname);
        f.field("Env", &mut self.env);
        f.field("Dir", &mut self.dir);
        f.field("User", &mut self.user);
        f.field("Groups", &mut self.groups);
        f.field("Privileges", &mut self.privileges);
        f.field("Init", &mut self.init);
        f.field("StopSignal", &mut self.stop_signal);
        f.field("TTY", &mut self.tty);
        f.field("OpenStdin", &mut self.open_stdin);
        f.field("ReadOnly", &mut self.read_only);
        f.field("Mounts", &mut self.mounts);
        f.field("StopGracePeriod", &mut self.stop_grace_period);
        f.field("Healthcheck", &mut self.healthcheck);
        f.field("Hosts", &mut self.hosts);
        f.optional("DNSConfig", &mut self.dns_config, |config, f| {
            f.field("Nameservers", &mut config.nameservers);
            f.field("Search", &mut config.search);
            f.field("Options", &mut config.options);
        });
        f.field("Secrets", &mut self.secrets);
        f.field("Configs", &mut self.configs);
        f.named("Isolation", &mut self.isolation, &ISOLATION);
        f.field("Sysctls", &mut self.sysctls);
        f.field("CapabilityAdd", &mut self.capability_add);
        f.field("CapabilityDrop", &mut self.capability_drop);
        f.field("Ulimits", &mut self.ulimits);
        f.field("OomScoreAdj", &mut self.oom_score_adj);
    }
}

impl JsonObject for wire::Privileges {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("CredentialSpec", &mut self.credential_spec);
        f.always("SELinuxContext", &mut self.selinux_context);
        f.optional("Seccomp", &mut self.seccomp, |seccomp, f| {
            f.named("Mode", &mut seccomp.mode, &SECCOMP);
            f.field("Profile", &mut seccomp.profile);
        });
        f.optional("AppArmor", &mut self.apparmor, |it, f| {
            f.named("Mode", &mut it.mode, &APP_ARMOR)
        });
        f.always("NoNewPrivileges", &mut self.no_new_privileges);
    }
}

impl JsonObject for wire::privileges::SeLinuxContext {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Disable", &mut self.disable);
        f.always("User", &mut self.user);
        f.always("Role", &mut self.role);
        f.always("Type", &mut self.r#type);
        f.always("Level", &mut self.level);
    }
}

impl JsonObject for CredentialSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let mut config = take_variant!(self.source, Source::Config).unwrap_or_default();
        let mut file = take_variant!(self.source, Source::File).unwrap_or_default();
        let mut registry = take_variant!(self.source, Source::Registry).unwrap_or_default();
        f.always("Config", &mut config);
        f.always("File", &mut file);
        f.always("Registry", &mut registry);
        self.source = match (&*config, &*file, &*registry) {
            (_, "", "") if !config.is_empty() => Some(Source::Config(config)),
            ("", _, "") if !file.is_empty() => Some(Source::File(file)),
            ("", "", _) if !registry.is_empty() => Some(Source::Registry(registry)),
            _ => {
                f.fail(
                    "invalid CredentialSpec: must have exactly one of Config, File and Registry",
                );
                None
            }
        };
    }
}

impl JsonObject for wire::Mount {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.named("Type", &mut self.r#type, &MOUNT_TYPE);
        f.field("Source", &mut self.source);
        f.field("Target", &mut self.target);
        f.field("ReadOnly", &mut self.readonly);
        if f.is_read() || self.consistency != 0 {
            f.named("Consistency", &mut self.consistency, &CONSISTENCY);
        }
        f.field("BindOptions", &mut self.bind_options);
        f.field("VolumeOptions", &mut self.volume_options);
        f.field("TmpfsOptions", &mut self.tmpfs_options);
    }
}

impl JsonObject for BindOptions {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.named("Propagation", &mut self.propagation, &PROPAGATION);
        f.field("NonRecursive", &mut self.nonrecursive);
        f.field("CreateMountpoint", &mut self.createmountpoint);
        f.field("ReadOnlyNonRecursive", &mut self.readonlynonrecursive);
        f.field("ReadOnlyForceRecursive", &mut self.readonlyforcerecursive);
    }
}

impl JsonObject for VolumeOptions {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("NoCopy", &mut self.nocopy);
        f.field("Labels", &mut self.labels);
        f.field("Subpath", &mut self.subpath);
        f.field("DriverConfig", &mut self.driver_config);
    }
}

impl JsonObject for TmpfsOptions {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("SizeBytes", &mut self.size_bytes);
        f.field("Mode", &mut self.mode);
        let mut flags = tmpfs_flags(&self.options);
        f.field("Options", &mut flags);
        if !flags.is_empty() {
            self.options = serde_json::to_string(&flags).expect("lists of strings");
        }
    }
}

impl JsonObject for wire::HealthConfig {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Test", &mut self.test);
        f.duration("Interval", &mut self.interval);
        f.duration("Timeout", &mut self.timeout);
        f.duration("StartPeriod", &mut self.start_period);
        f.duration("StartInterval", &mut self.start_interval);
        f.field("Retries", &mut self.retries);
    }
}

impl JsonObject for wire::FileTarget {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Name", &mut self.name);
        f.always("UID", &mut self.uid);
        f.always("GID", &mut self.gid);
        f.always("Mode", &mut self.mode);
    }
}

impl JsonObject for wire::SecretReference {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let mut file = self.target.take().map(|secret_reference::Target::File(file)| file);
        f.always("File", &mut file);
        self.target = file.map(secret_reference::Target::File);
        f.always("SecretID", &mut self.secret_id);
        f.always("SecretName", &mut self.secret_name);
    }
}

impl JsonObject for wire::ConfigReference {
    fn fields(&mut self, f: &mut Fields<'_>) {
        use config_reference::Target;
        let mut file = take_variant!(self.target, Target::File);
        let mut runtime = take_variant!(self.target, Target::Runtime);
        f.field("File", &mut file);
        f.optional("Runtime", &mut runtime, |_, _| {});
        if file.is_some() == runtime.is_some() {
            f.fail("invalid Config: must have exactly one of File and Runtime");
        }
        self.target = file.map(Target::File).or(runtime.map(Target::Runtime));
        f.always("ConfigID", &mut self.config_id);
        f.always("ConfigName", &mut self.config_name);
    }
}

impl JsonObject for Ulimit {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Name", &mut self.name);
        f.always("Hard", &mut self.hard);
        f.always("Soft", &mut self.soft);
    }
}
