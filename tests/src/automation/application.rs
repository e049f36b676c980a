//! The services that a simulation with random faults deploys.

/// The seconds between two due times of the job `cron`.
pub(super) const PERIOD_SECONDS: i64 = 10;

/// A service without its version.
pub(super) struct ServiceTemplate {
    pub(super) name: &'static str,
    /// Its keys in a compose file, apart from the image and the command.
    pub(super) keys: String,
}

/// One service for each feature.
pub(super) struct Application {
    pub(super) cron: ServiceTemplate,
    web: ServiceTemplate,
    blue: ServiceTemplate,
    zero: ServiceTemplate,
}

impl Application {
    /// Returns the services for a seed. The seed selects the job's overlap policy, the job's mode
    /// and the update order, so that twelve consecutive seeds cover all combinations.
    pub(super) fn of_seed(seed: u64) -> Self {
        let overlap = ["skip", "queue", "replace"][(seed % 3) as usize];
        let mode = ["replicated-job", "global-job"][(seed / 3 % 2) as usize];
        let order = ["stop-first", "start-first"][(seed / 6 % 2) as usize];
        let update = format!("update_config: {{order: {order}, parallelism: 2}}");

        Self {
            cron: scheduled_job(mode, overlap),
            web: autoscaled_service(&update),
            blue: blue_green_service(&update),
            zero: sleeping_service(),
        }
    }

    pub(super) fn services(&self) -> [&ServiceTemplate; 4] {
        [&self.cron, &self.web, &self.blue, &self.zero]
    }
}

/// Returns `cron`, a job that is due so often that slow runs reach the next due time.
fn scheduled_job(mode: &str, overlap: &str) -> ServiceTemplate {
    let keys = format!(
        "deploy: {{mode: {mode}}}, x-swarm: {{schedule: \
         {{cron: '*/{PERIOD_SECONDS} * * * * *', overlap: {overlap}, deadline: 30s}}}}"
    );
    ServiceTemplate { name: "cron", keys }
}

/// Returns `web`, in which autoscaling and canaries meet: its replicas can change during a trial.
/// `update` is the compose key `update_config` with its value.
fn autoscaled_service(update: &str) -> ServiceTemplate {
    let keys = format!(
        "deploy: {{{update}}}, x-swarm: {{http: web, canary: {{tasks: 30%, promote: 15s}}, \
         autoscale: {{replicas: 2-6, requests: 2, cooldown: 20s}}}}"
    );
    ServiceTemplate { name: "web", keys }
}

/// Returns `blue`, whose updates are blue/green: a full second set of tasks (`tasks: 100%`) gets no
/// requests (`traffic: 0`) until its promotion, and then all of them. `update` is the compose key
/// `update_config` with its value.
fn blue_green_service(update: &str) -> ServiceTemplate {
    let keys = format!(
        "deploy: {{replicas: 3, {update}}}, \
         x-swarm: {{http: blue, canary: {{tasks: 100%, traffic: 0, promote: 5s}}}}"
    );
    ServiceTemplate { name: "blue", keys }
}

/// Returns `zero`, which has no task while it gets no requests. It also has a canary, so that
/// updates can meet a service that is scaled to zero.
fn sleeping_service() -> ServiceTemplate {
    let keys = "x-swarm: {http: zero, canary: {tasks: 1, promote: 5s}, \
                autoscale: {replicas: 0-1, cooldown: 10s}}";
    ServiceTemplate { name: "zero", keys: keys.to_owned() }
}
