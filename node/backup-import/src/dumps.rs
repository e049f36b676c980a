//! The lines `DUMPS[name]='swarmctl task exec SERVICE.SLOT -- COMMAND…'`.

use protocol::swarm::ImportedDump;

use crate::{obstacle::Obstacle, settings::Settings};

/// Returns all dumps, unless one has another form.
pub(crate) fn of_settings(settings: &Settings) -> Result<Vec<ImportedDump>, Obstacle> {
    let dumps = settings.dumps().map(|(name, line)| {
        parse(name, line).ok_or_else(|| {
            Obstacle(format!(
                "DUMPS[{name}] is not of the form swarmctl task exec SERVICE.SLOT -- COMMAND, without \
                 pipes or variables. Rewrite that line in /etc/default/swarm-backup, or remove it \
                 once the service has `x-swarm: {{backup: {{dump: COMMAND}}}}`"
            ))
        })
    });
    dumps.collect()
}

fn parse(name: &str, line: &str) -> Option<ImportedDump> {
    let words = shlex::split(&literal_line(line.trim())?)?;
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let [program, "task", "exec", task, "--", command @ ..] = &words[..] else { return None };
    let (service, slot) = task.rsplit_once('.')?;

    let is_swarmctl = program.rsplit('/').next() == Some("swarmctl") && !program.contains('=');
    if !is_swarmctl || service.is_empty() || command.is_empty() {
        return None;
    }
    Some(ImportedDump {
        name: name.to_owned(),
        service: service.to_owned(),
        slot: slot.parse().ok().filter(|slot| *slot > 0)?,
        command: command.iter().map(|word| (*word).to_owned()).collect(),
    })
}

/// Returns a command as one line, if bash would only split it into words and remove its quotes. shlex does that too, but
/// would pass a pipe or a variable on as text, and takes the backslash at the end of a line for an empty word.
fn literal_line(command: &str) -> Option<String> {
    let mut line = String::new();
    let mut open_quote = None;
    let mut characters = command.chars();

    while let Some(character) = characters.next() {
        match (open_quote, character) {
            (Some(quote), _) if character == quote => open_quote = None,
            (Some('\''), _) => {}
            (_, '\\') => {
                let escaped = characters.next()?;
                if escaped != '\n' {
                    line.extend([character, escaped]);
                }
                continue;
            }
            (_, '$' | '`') => return None,
            (None, '\'' | '"') => open_quote = Some(character),
            (None, _) if "|&;<>()*?[{~#\n".contains(character) => return None,
            _ => {}
        }
        line.push(character);
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn documented_forms_are_imported() {
        for (command, expected) in [
            ("pg_dump -U postgres -Fc\n", &["pg_dump", "-U", "postgres", "-Fc"][..]),
            (
                r#"sh -c "P=\$(cat /run/secrets/p) dump""#,
                &["sh", "-c", "P=$(cat /run/secrets/p) dump"],
            ),
            (r#"sh -c 'dump -p"$P" | cat'"#, &["sh", "-c", r#"dump -p"$P" | cat"#]),
            ("dump \\\n --all", &["dump", "--all"]),
        ] {
            let dump =
                parse("db", &format!("swarmctl task exec shop_db.v2.3 -- {command}")).unwrap();

            assert_eq!((dump.service.as_str(), dump.slot), ("shop_db.v2", 3));
            assert_eq!(dump.command, expected);
        }
    }

    #[test]
    fn line_that_would_change_its_meaning_is_not_imported() {
        for line in [
            "pg_dump -h db.internal",
            "docker task exec db.1 -- dump",
            "swarmctl task exec db -- dump",
            "swarmctl task exec db.1 --",
            "swarmctl task exec --user postgres db.1 -- dump",
            "swarmctl --context other task exec db.1 -- dump",
            "swarmctl task exec db.1 -- dump | gzip",
            "swarmctl task exec db.1 -- dump\necho more",
            "swarmctl task exec db.1 -- dump -U $USER",
            "swarmctl task exec db.1 -- sh -c \"dump -p$PASSWORD\"",
            "swarmctl task exec db.1 -- tar -c /data/*",
            "swarmctl task exec db.1 -- dump 'open",
        ] {
            assert_eq!(parse("db", line), None, "{line}");
        }
    }

    #[tokio::test]
    async fn obstacle_names_the_dump_but_not_its_command() {
        let settings = Settings::of_text("DUMPS[db.sql]='mysqldump -pplanted'").await.unwrap();
        let obstacle = of_settings(&settings).unwrap_err().0;

        assert!(obstacle.contains("DUMPS[db.sql]") && !obstacle.contains("planted"), "{obstacle}");
    }

    proptest! {
        #[test]
        fn imported_command_has_the_words_that_bash_finds(command in r#"[ab \n\\'"$#=!}]{1,8}"#) {
            if let Some(dump) = parse("db", &format!("swarmctl task exec db.1 -- {command} z")) {
                let script = format!("printf '%s\\n' {command} z");
                let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();

                prop_assert_eq!(String::from_utf8(output.stdout).unwrap(), dump.command.join("\n") + "\n");
            }
        }
    }
}
