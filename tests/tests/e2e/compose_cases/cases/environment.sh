# shellcheck shell=bash
# Variables, configs and secrets.

# Gives ORIGIN a value in each place. The argument has more keys for the service.
write_origins() {
    write compose.yaml <<<"services: {show: {build: ., ${1:-}}}"
    dockerfile . 'ENV ORIGIN=image' 'CMD ["env"]'
    write .env <<<'ORIGIN=dot env'
    write other.env <<<ORIGIN=other
}

# TestEnvPriorityComposeEnvironment
case_env_flag_beats_the_environment_key() {
    write_origins 'environment: {ORIGIN: key}'
    ORIGIN=caller compose --env-file "$PWD/other.env" run --rm -e ORIGIN show
    prints ORIGIN=caller
    compose --env-file "$PWD/other.env" run --rm -e ORIGIN=flag show
    prints ORIGIN=flag
}

# TestEnvPriority
case_env_flag_takes_shell_then_file_then_image() {
    write_origins
    write fallback.env <<<"ORIGIN=\${ORIGIN:-fallback}"
    touch empty.env

    ORIGIN=caller compose --env-file "$PWD/other.env" run --rm -e ORIGIN show
    prints ORIGIN=caller
    ORIGIN=caller compose --env-file "$PWD/fallback.env" run --rm -e ORIGIN show
    prints ORIGIN=caller
    compose --env-file "$PWD/fallback.env" run --rm -e ORIGIN show
    prints ORIGIN=fallback
    COMPOSE_ENV_FILES=$PWD/fallback.env compose run --rm -e ORIGIN show
    prints ORIGIN=fallback

    compose --env-file "$PWD/other.env" run --rm -e ORIGIN=flag show
    prints ORIGIN=flag
    compose --env-file "$PWD/other.env" run --rm -e ORIGIN show
    prints ORIGIN=other
    compose run --rm -e ORIGIN show
    prints 'ORIGIN=dot env'
    compose --env-file "$PWD/empty.env" run --rm -e ORIGIN show
    prints ORIGIN=image
}

# TestEnvPriorityComposeEnvFile
case_env_flag_prefers_dotenv_to_the_env_file_key() {
    write_origins 'env_file: [other.env]'
    compose run --rm -e ORIGIN show
    prints 'ORIGIN=dot env'
}

# TestCommentsInEnvFile
case_env_file_keeps_a_hash_inside_a_value() {
    write_origins
    write .env <<<$'ORIGIN=room#7\nQUOTED="room#8"'
    compose build
    compose run --rm -e ORIGIN -e QUOTED show
    prints 'ORIGIN=room#7'
    prints 'QUOTED=room#8'
}

# TestUnsetEnv
case_env_without_a_value_unsets_that_of_the_image() {
    write_origins 'environment: [ORIGIN]'
    rm .env
    compose build
    compose run -e ORIGIN=flag --rm show
    prints ORIGIN=flag
    compose run --rm show
    mentions PATH=
    not matches '^ORIGIN=.'
}

# TestNestedDotEnv
case_env_file_of_a_subfolder_wins() {
    write compose.yaml <<'END'
services:
  show: {image: $IMAGE, command: echo $OUTER $INNER $BOTH}
END
    write .env <<<$'OUTER=house\nBOTH=outer'
    write room/.env <<<$'INNER=room\nBOTH=inner'
    compose run show
    prints 'house outer'
    cd room || return
    compose run show
    prints 'house room inner'
}

# TestRawEnvFile
case_env_file_can_be_raw() {
    write compose.yaml <<'END'
services:
  show: {image: $IMAGE, command: env, env_file: [{path: raw.env, format: raw}]}
END
    write raw.env <<'END'
LIST='["a", "$b"]'
END
    compose run show
    prints "$(<raw.env)"
}

# TestUnusedMissingEnvFile
case_env_file_may_be_missing_for_unused_services() {
    write compose.yaml <<'END'
services:
  whole: {image: $IMAGE}
  broken: {image: $IMAGE, env_file: [missing.env]}
END
    compose -f compose.yaml up -d whole
    compose -f compose.yaml ps
    compose -f compose.yaml logs
    compose -f compose.yaml exec whole echo here
    prints here
    compose -f compose.yaml scale whole=2
    eventually replicas whole 2
    rejects missing.env -f compose.yaml scale broken=1

    compose -f compose.yaml config --hash whole
    rejects missing.env -f compose.yaml config --hash broken
    compose -f compose.yaml config --no-env-resolution --hash broken
    rejects missing.env -f compose.yaml config --hash '*'
    completions -f compose.yaml exec
    mentions whole broken
    compose -f compose.yaml down
    eventually absent whole
}

# TestRunEnvFile
case_env_file_reaches_a_run() {
    write compose.yaml <<'END'
services:
  tool: {image: $IMAGE, profiles: [tools], env_file: tool.env}
END
    write tool.env <<<TONE=warm
    compose run --rm tool env
    prints TONE=warm
}

# TestConfigFromEnv
case_configs_come_from_files_variables_and_content() {
    write compose.yaml <<'END'
services:
  file: {image: $IMAGE, configs: [file], command: cat /file}
  variable: {image: $IMAGE, configs: [variable], command: cat /variable}
  content: {image: $IMAGE, configs: [content], command: cat /content}
  moved: {image: $IMAGE, configs: [{source: content, target: /moved}], command: cat /moved}
configs:
  file: {file: settings}
  variable: {environment: TONE}
  content: {content: very $TONE}
END
    write settings <<<stored
    export TONE=warm
    compose run file
    prints stored
    compose run variable
    prints warm
    compose run content
    prints 'very warm'
    compose run moved
    prints 'very warm'
}

write_secrets() {
    write compose.yaml <<'END'
services:
  app:
    image: $IMAGE
    command: cat /run/secrets/key
    secrets: [{source: token, target: key, uid: "700", gid: "701", mode: 0440}]
secrets:
  token: {environment: APP_TOKEN}
include:
  - {path: mail/compose.yaml, env_file: [mail.env]}
END
    write mail/compose.yaml <<'END'
services:
  mail: {image: $IMAGE, secrets: [login], command: cat /run/secrets/login}
secrets:
  login: {environment: MAIL_LOGIN}
END
    write mail.env <<<"MAIL_LOGIN='postman'"
}

# TestSecretFromEnv
case_secret_from_a_variable_has_its_owner_and_mode() {
    write_secrets
    export APP_TOKEN=sesame
    compose run app
    prints sesame
    compose run app stat -Lc '%a %u %g' /run/secrets/key
    prints '440 700 701'
}

# TestSecretFromInclude
case_secret_of_an_include_uses_its_env_file() {
    write_secrets
    compose run mail
    prints postman
}
