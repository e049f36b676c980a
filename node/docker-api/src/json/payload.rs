//! Secrets and configs.

use protocol::wire;

use super::fields::{Fields, JsonObject};

impl JsonObject for wire::Secret {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.field("Spec", &mut self.spec);
    }
}

impl JsonObject for wire::SecretSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.annotations);
        f.field("Data", &mut self.data);
        f.field("Driver", &mut self.driver);
        f.field("Templating", &mut self.templating);
    }
}

impl JsonObject for wire::Config {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("ID", &mut self.id);
        f.embed(&mut self.meta);
        f.field("Spec", &mut self.spec);
    }
}

impl JsonObject for wire::ConfigSpec {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.embed(&mut self.annotations);
        f.field("Data", &mut self.data);
        f.field("Templating", &mut self.templating);
    }
}
