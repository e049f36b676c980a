# shellcheck shell=bash
# The number of replicas.

write_replicas() {
    write compose.yaml <<'END'
services:
  site: {image: $IMAGE, deploy: {replicas: 2}}
  api: {image: $IMAGE, depends_on: [store]}
  store: {image: $IMAGE, environment: [TONE]}
  spare: {image: $IMAGE, deploy: {replicas: 0}}
END
}

# TestScaleBasicCases
case_scale_adds_and_removes_replicas() {
    write_replicas
    compose up -d
    running api store
    replicas site 2
    absent spare

    compose scale spare=2
    replicas spare 2
    compose scale site=3 api=2
    replicas site 3
    replicas api 2

    compose scale spare=1
    replicas spare 1
    no_leftovers spare
    compose scale spare=0
    absent spare
    compose scale site=2 api=1
    numbered site 1 2
    replicas api 1
    no_leftovers site api
}

# TestScaleWithDepsCases
case_scale_resets_dependencies_by_default() {
    write_replicas
    compose up -d --scale store=2
    replicas store 2
    compose scale --no-deps api=2
    replicas api 2
    replicas store 2
    compose scale api=2
    replicas api 2
    replicas store 1
    no_leftovers api store
}

# TestScaleUpAndDownPreserveContainerNumber
case_scale_reuses_numbers() {
    write_replicas
    compose up -d --scale store=2 store
    numbered store 1 2
    compose up -d --scale store=1 store
    numbered store 1
    no_leftovers store
    compose up -d --scale store=2 store
    numbered store 1 2
}

tone_of_first_store() {
    server exec "$(replica store 1)" sh -c "echo \$TONE"
}

# TestScaleDownRemovesObsolete
case_scale_down_keeps_a_current_replica() {
    write_replicas
    compose up -d store
    numbered store 1
    TONE=warm compose up -d --scale store=2 store
    at_once gives warm tone_of_first_store
    numbered store 1 2
    no_leftovers store
    TONE=warm compose up -d --scale store=1 store
    numbered store 1
    no_leftovers store
}

# TestScaleDownNoRecreate
case_scale_down_drops_outdated_replicas() {
    local first
    write compose.yaml <<<'services: {app: {build: .}}'
    dockerfile . 'ARG TONE' "LABEL tone=\$TONE"
    compose build --build-arg TONE=warm
    compose up -d --scale app=2
    numbered app 1 2
    first=$(replica app 1)

    compose build --build-arg TONE=cold
    compose up -d --scale app=4 --no-recreate
    numbered app 1 2 3 4
    gives "$first" replica app 1

    compose up -d --scale app=2
    at_once gives '' containers app --filter label=tone=warm
    replicas app 2
    numbered app 3 4
    no_leftovers app
}

# TestScaleDoesntRecreate
case_scale_up_keeps_the_first_replica() {
    local first
    plain_services app
    compose up -d
    numbered app 1
    first=$(replica app 1)
    compose up --scale app=2 -d
    numbered app 1 2
    settle
    gives "$first" replica app 1 --all
}
