# shellcheck shell=bash
# The command `config`. The checks ignore the indentation and the order of keys.

write_bucket() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, environment: {BUCKET: $BUCKET}}
END
}

# TestEnvInterpolation
case_config_prefers_the_shell_to_dotenv() {
    write_bucket
    write .env <<<$'STAGE=file\nBUCKET=files-${STAGE}'
    STAGE=caller compose config
    has_setting BUCKET files-caller
}

# TestEnvInterpolationDefaultValue
case_config_uses_a_default_in_dotenv() {
    write_bucket
    write .env <<<"BUCKET=files-\${STAGE:-trial}"
    compose config
    has_setting BUCKET files-trial
}

# TestConfig
case_config_resolves_paths_and_names() {
    write compose.yaml <<<'services: {app: {build: {context: source, dockerfile: Dockerfile}}}'
    dockerfile source
    compose config
    has_setting name "$PROJECT"
    has_setting context "$PWD/source"
    has_setting dockerfile Dockerfile
    has_setting default null
    has_setting name "${PROJECT}_default"
}

# TestConfigInterpolate
case_config_can_keep_variables() {
    write compose.yaml <<'END'
services:
  app: {build: {context: source, dockerfile: "${RECIPE}"}}
END
    dockerfile source
    compose config --no-interpolate
    mentions "\${RECIPE}"
    has_setting context "$PWD/source"
    has_setting name "$PROJECT"
    has_setting default null
    has_setting name "${PROJECT}_default"
}

write_staging_folder() {
    write staging/compose.yaml <<'END'
services:
  app: {image: "$PRODUCT:$RELEASE"}
  debug: {image: "debugger:1", profiles: [debug]}
END
    write staging/.env <<'END'
PRODUCT=${PRODUCT:-inner}
RELEASE=${RELEASE:-7}
END
}

# TestComposeFileSetByDotEnv
case_config_finds_the_file_that_dotenv_names() {
    write_staging_folder
    write .env <<'END'
COMPOSE_FILE=${COMPOSE_FILE:-staging/compose.yaml}
COMPOSE_PROFILES=debug
PRODUCT=outer
END
    compose config
    has_setting image outer:7
    has_setting image debugger:1
}

# TestComposeFileSetByProjectDirectory
case_config_finds_the_file_in_the_project_directory() {
    write_staging_folder
    compose --project-directory staging config
    has_setting image inner:7
}

# TestComposeFileSetByEnvFile
case_config_finds_the_file_that_an_env_file_names() {
    write_staging_folder
    write settings/chosen.env <<'END'
COMPOSE_FILE=staging/compose.yaml
COMPOSE_PROFILES=debug
PRODUCT=chosen
RELEASE=8
END
    compose --env-file "$PWD/settings/chosen.env" config
    has_setting image chosen:8
    has_setting image debugger:1
}

# TestLocalComposeConfig
case_config_shows_ports_and_variables() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, ports: ["${LISTEN:-7100}:80"]}
END
    compose config
    has_setting mode ingress
    has_setting target 80
    has_setting published 7100
    mentions 'published: "7100"'
    has_setting protocol tcp
    compose config --format json
    matches '"published": ?"7100"'
    compose config --no-interpolate
    mentions "\${LISTEN:-7100}:80"
    compose config --no-interpolate app
    mentions "\${LISTEN:-7100}:80"
    says 'filter|ignor|all services'

    compose config --variables --format json
    has_setting Name LISTEN
    has_setting DefaultValue 7100
    has_setting PresenceValue ''
    has_setting Required false
    compose config --variables --format yaml
    mentions LISTEN: 7100
    mentions 'name: LISTEN' 'defaultvalue: "7100"' 'presencevalue: ""' 'required: false'
    compose config --variables app
    mentions LISTEN
    says 'filter|ignor|all services'
}

# TestLocalComposeConfigNoConsistency
case_config_lists_the_parts_of_an_incomplete_file() {
    write compose.yaml <<'END'
services:
  draft: {volumes: ["files:/files"], networks: [back], models: [helper]}
  debug: {profiles: [debug]}
volumes: {files: {}}
networks: {back: {}}
models: {helper: {model: team/tiny}}
END
    compose config --no-consistency --services
    prints draft
    compose config --no-consistency --volumes
    prints files
    compose config --no-consistency --networks
    prints back
    compose config --no-consistency --models
    prints team/tiny
    compose config --no-consistency --hash '*'
    matches '^draft .'
    compose --profile debug config --no-consistency --services
    prints debug
}

# TestConfigHashMatchesContainerLabel
case_config_hash_is_the_label_of_the_container() {
    local service hash lines=()
    write compose.yaml <<'END'
services:
  bare: {image: $IMAGE}
  filled: {image: $IMAGE, env_file: [tone.env]}
  lenient: {image: $IMAGE, env_file: [{path: missing.env, required: false}]}
END
    write tone.env <<<TONE=warm
    compose up -d --force-recreate
    running bare filled lenient
    named bare

    for service in bare filled lenient; do
        hash=$(inspect $service '{{index .Config.Labels "com.docker.compose.config-hash"}}')
        compose config --hash $service
        prints "$service $hash"
        lines+=("$service $hash")
    done
    compose config --hash '*'
    gives "${lines[*]}" output
}
