# shellcheck shell=bash
# Building and pulling images.

image_id() {
    docker image inspect --format '{{.Id}}' "$1"
}

# TestLocalComposeBuild
case_build_makes_named_and_unnamed_images() {
    local buildkit first_image
    local shop=(--project-directory "apps/$PROJECT") named=$REGISTRY/$PROJECT-named
    write "apps/$PROJECT/compose.yaml" <<'END'
services:
  site: {build: site, ports: [80]}
  named: {build: site, image: $REGISTRY/$PROJECT-named}
END
    dockerfile "apps/$PROJECT/site" 'ARG TONE' "LABEL tone=\$TONE" 'COPY page /www/index.html'
    write "parts/$PROJECT/compose.yaml" <<'END'
services:
  parts:
    build: {context: ., args: {NAME: $REGISTRY/base, VERSION: 1}, labels: [joined=yes]}
END
    write "parts/$PROJECT/Dockerfile" <<'END'
ARG NAME
ARG VERSION
FROM $NAME:$VERSION
END

    for buildkit in 0 1; do
        export DOCKER_BUILDKIT=$buildkit
        write "apps/$PROJECT/site/page" <<<first
        compose "${shop[@]}" build
        image_exists "$PROJECT-site" "$named"
        compose "${shop[@]}" build --build-arg TONE=warm
        gives warm image_label "$PROJECT-site" tone
        TONE=cold compose "${shop[@]}" build --build-arg TONE
        gives cold image_label "$PROJECT-site" tone
        compose --project-directory "parts/$PROJECT" build
        gives yes image_label "$PROJECT-parts" joined

        docker rmi --force "$PROJECT-site" "$named"
        compose "${shop[@]}" up -d
        service_answers site first
        image_exists "$PROJECT-site" "$named"
        write "apps/$PROJECT/site/page" <<<second
        first_image=$(image_id "$PROJECT-site")
        compose "${shop[@]}" up -d
        gives "$first_image" image_id "$PROJECT-site"

        write "apps/$PROJECT/site/page" <<<third
        compose "${shop[@]}" up -d --build
        eventually gives third inside site cat /www/index.html
        service_answers site third

        compose "${shop[@]}" build --push site
        compose "${shop[@]}" build --quiet
        compose "${shop[@]}" down
    done
}

# TestBuildSecrets
case_build_gets_secrets_from_files_and_variables() {
    write compose.yaml <<'END'
services:
  app:
    image: $REGISTRY/$PROJECT
    build: {context: ., secrets: [a, b, {source: shell, target: c}]}
secrets:
  a: {file: token}
  b: {environment: FROM_DOTENV}
  shell: {environment: FROM_SHELL}
END
    write token <<<red
    write .env <<<FROM_DOTENV=green
    dockerfile . 'RUN --mount=type=secret,id=a grep red /run/secrets/a' \
        'RUN --mount=type=secret,id=b grep green /run/secrets/b' \
        'RUN --mount=type=secret,id=c grep blue /run/secrets/c'
    FROM_SHELL=blue compose build
    image_exists "$REGISTRY/$PROJECT"
}

# TestBuildTags
case_build_applies_all_tags() {
    write compose.yaml <<'END'
services:
  app:
    image: $REGISTRY/$PROJECT
    build: {context: ., tags: ["$REGISTRY/team/$PROJECT:2", "$PROJECT-copy:v2"]}
END
    dockerfile . 'RUN touch /made'
    compose build --no-cache
    image_exists "$REGISTRY/$PROJECT" "$REGISTRY/team/$PROJECT:2" "$PROJECT-copy:v2"
}

build_and_remove_app() {
    compose down --rmi=all -t=0
    not built app
    compose "$@"
    built app
    compose down -t0 --rmi=all --remove-orphans
    not built app
}

# TestBuildImageDependencies
case_build_orders_images_and_down_removes_them() {
    write ordered.yaml <<'END'
services:
  runtime: {build: runtime, image: $REGISTRY/$PROJECT-runtime}
  app: {build: ordered, depends_on: [runtime]}
END
    write linked.yaml <<'END'
services:
  runtime: {build: runtime}
  app:
    build: {context: linked, additional_contexts: {runtime: "service:runtime"}}
    command: cat /runtime
END
    dockerfile runtime "RUN echo $PROJECT >/runtime"
    write ordered/Dockerfile <<<"FROM $REGISTRY/$PROJECT-runtime"$'\nRUN cp /runtime /app'
    write linked/Dockerfile <<<$'FROM runtime\nRUN cp /runtime /app'

    export DOCKER_BUILDKIT=0 COMPOSE_FILE=ordered.yaml
    build_and_remove_app build
    build_and_remove_app build --with-dependencies app

    export DOCKER_BUILDKIT=1 COMPOSE_BAKE=1 COMPOSE_FILE=linked.yaml
    build_and_remove_app --verbose build
    build_and_remove_app --verbose build app
    build_and_remove_app --verbose up --build app
}

# TestBuildDependsOn
case_up_builds_a_dependency() {
    write compose.yaml <<'END'
services:
  seed: {pull_policy: build, build: {dockerfile_inline: FROM $IMAGE}, command: echo seeded}
  report: {image: $IMAGE, depends_on: [seed], command: echo reported}
END
    compose --progress=plain up report
    built seed
    eventually completed seed report
}

# TestBuildSubset
case_build_takes_one_service() {
    write compose.yaml <<'END'
services:
  app: {build: {dockerfile_inline: FROM $IMAGE}, depends_on: [store]}
  store: {build: {dockerfile_inline: FROM $IMAGE}}
END
    compose build app
    built app
}

# TestBuildDependentImage
case_build_shares_a_service_context() {
    write compose.yaml <<'END'
services:
  assets: {build: assets}
  shop: &consumer
    build: {context: ., additional_contexts: {assets: "service:assets"}}
    depends_on: [assets]
  admin: *consumer
END
    dockerfile assets 'RUN touch /logo'
    dockerfile . 'COPY --from=assets /logo /logo'
    compose build shop
    built shop
    compose build admin
    built admin
}

# TestBuildSubDependencies
case_build_follows_a_chain_of_service_contexts() {
    write compose.yaml <<'END'
services:
  app:
    build: {context: ., additional_contexts: {left: "service:theme", right: "service:code"}}
    command: cat /part
  theme:
    build: {context: ., additional_contexts: {left: "service:fonts", right: "service:icons"}}
  code: {build: leaf}
  fonts: {build: leaf}
  icons: {build: leaf}
END
    dockerfile leaf 'RUN touch /part'
    dockerfile . 'COPY --from=left /part /part' 'COPY --from=right /part /other'
    compose build app
    built app
    docker rmi "$PROJECT-app"
    compose up --build app
    built app
    eventually completed app
}

# TestBuildDependentImageWithProfile
case_build_activates_the_profile_of_a_service() {
    write compose.yaml <<'END'
services:
  tool: {profiles: [tools], build: {context: ., secrets: [token]}}
secrets:
  token: {file: token}
END
    write token <<<violet
    dockerfile . 'RUN --mount=type=secret,id=token grep violet /run/secrets/token'
    compose build tool
    built tool
}

# TestBuildEscaped
case_build_keeps_escaped_dollars() {
    write compose.yaml <<'END'
services:
  argument:
    build: {context: ., args: {PRICE: "$${amount}"}}
  heredoc:
    build:
      dockerfile_inline: |
        FROM $IMAGE
        RUN <<'SCRIPT'
        test $(expr 1 + 2) = 3
        SCRIPT
  inline:
    build:
      args: {FOLDER: www}
      dockerfile_inline: |
        FROM $IMAGE
        ARG FOLDER
        RUN cat /$${FOLDER}/index.html
END
    dockerfile . 'ARG PRICE' "LABEL price=\$PRICE"
    compose build --no-cache argument
    gives "\${amount}" image_label "$PROJECT-argument" price
    compose build --no-cache heredoc
    compose build --no-cache inline
    built heredoc inline
}

# TestUpBuildUnchangedContext
case_up_keeps_the_container_of_an_unchanged_build() {
    write compose.yaml <<<'services: {app: {build: .}}'
    write note <<<"$PROJECT"
    dockerfile . 'COPY note /note'
    compose up -d --build
    running app
    remember app
    compose up -d --build
    untouched app
}

# TestUpWithBuildDependencies
case_up_builds_an_image_that_another_service_uses() {
    write compose.yaml <<'END'
services:
  app: {image: $REGISTRY/$PROJECT, build: ., command: "true"}
  worker: {image: $REGISTRY/$PROJECT, depends_on: [app], command: cat /shared}
END
    dockerfile . 'RUN touch /shared'
    compose up -d
    image_exists "$REGISTRY/$PROJECT"
    eventually completed app worker
}

# TestPullNoImageNameGiven
case_pull_skips_a_service_without_an_image() {
    write compose.yaml <<<'services: {app: {build: .}}'
    dockerfile .
    compose pull
    not built app
}

write_missing_images() {
    write compose.yaml <<'END'
services:
  lost: {image: $REGISTRY/lost}
  app: {image: $REGISTRY/$PROJECT, build: .}
END
    dockerfile .
}

# TestPullFailure
case_pull_fails_for_a_missing_image() {
    write_missing_images
    rejects lost pull
}

# TestPullIgnoreFailures
case_pull_can_ignore_failures() {
    write_missing_images
    compose pull --ignore-pull-failures
    says 'buil[dt].* app'
}
