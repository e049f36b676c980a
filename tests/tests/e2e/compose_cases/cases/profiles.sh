# shellcheck shell=bash
# Services with profiles.

write_debug_profile() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE}
  debug: {image: $IMAGE, profiles: [tools]}
END
}

# TestExplicitProfileUsage
case_profile_flag_applies_to_each_command() {
    write_debug_profile
    compose --profile tools up -d
    running app debug
    compose --profile tools stop
    exited app debug
    remember app debug
    compose --profile tools start
    running app debug
    kept app debug
    remember app debug
    compose --profile tools restart
    restarted app debug
    running app debug
    kept app debug
    compose --profile tools down
    absent app debug
}

# TestNoProfileUsage
case_profile_is_inactive_by_default() {
    write_debug_profile
    compose up -d
    running app
    absent debug
    compose stop
    exited app
    absent debug
    remember app
    compose start
    running app
    absent debug
    kept app
    remember app
    compose restart
    restarted app
    running app
    absent debug
    kept app
    compose down
    absent app
}

# TestActiveProfileViaTargetedService
case_profile_is_activated_by_naming_a_service() {
    write_debug_profile
    compose up -d debug
    running debug
    absent app
    compose stop debug
    exited debug
    absent app
    remember debug
    compose start debug
    running debug
    absent app
    kept debug
    remember debug
    compose restart
    running debug
    absent app
    kept debug
}

# TestDotEnvProfileUsage
case_profile_is_activated_by_dotenv() {
    write_debug_profile
    write .env <<<COMPOSE_PROFILES=tools
    compose up -d
    running app debug
}

# TestUpProfile
case_profile_of_a_named_service_starts_no_sibling() {
    write compose.yaml <<'END'
services:
  import: {image: $IMAGE, command: "true", profiles: [tools], depends_on: [setup]}
  export: {image: $IMAGE, command: "true", profiles: [tools]}
  setup: {image: $IMAGE, command: "true"}
END
    compose up import
    completed import setup
    absent export
}
