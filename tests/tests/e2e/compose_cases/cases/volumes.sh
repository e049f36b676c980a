# shellcheck shell=bash
# Volumes and other mounts.

# TestLocalComposeVolume
case_volumes_of_each_kind_are_mounted() {
    local shop=(--project-directory shop --project-name "$PROJECT")
    write shop/compose.yaml <<'END'
services:
  site: {build: image, volumes: ["./pages:/www"], ports: [80]}
  app:
    build: image
    volumes: ["archive:/archive:ro", /cache, "uploads:/uploads"]
    configs: [settings]
    secrets: [token]
volumes: {archive: {}, uploads: {name: $PROJECT-Uploads}}
configs: {settings: {file: pages/index.html}}
secrets: {token: {file: pages/index.html}}
END
    dockerfile shop/image
    write shop/pages/index.html <<<mounted
    compose "${shop[@]}" up -d
    service_answers site mounted
    remember app
    gives 'mounted mounted' inside app cat /settings /run/secrets/token
    not inside app touch /archive/new
    not inside app touch /settings

    inside app touch /cache/entry
    compose "${shop[@]}" up --force-recreate -d
    replaced app
    gives entry inside app ls /cache
    remember app
    compose "${shop[@]}" up --force-recreate --renew-anon-volumes -d
    replaced app
    gives '' inside app ls /cache

    compose --project-name "$PROJECT" down --volumes
    not server volume inspect "${PROJECT}_archive"
    not server volume inspect "$PROJECT-Uploads"
}

# TestProjectVolumeBind
case_volume_can_bind_a_folder() {
    write shop/docker-compose.yml <<'END'
services:
  app: {image: $IMAGE, container_name: $PROJECT-app, volumes: ["files:/files"]}
volumes:
  files: {driver: local, driver_opts: {type: none, o: bind, device: $FOLDER}}
END
    mkdir disk
    compose --project-name "$PROJECT" down
    FOLDER=$PWD/disk compose --project-directory shop --project-name "$PROJECT" up -d
    running app
    write disk/note <<<shared
    gives shared server exec "$PROJECT-app" cat /files/note
}

# TestUpSwitchVolumes
case_volume_switches_to_another_external_one() {
    local disk mounted='{{range .Mounts}}{{if eq .Destination "/files"}}{{.Name}}{{end}}{{end}}'
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes: ["files:/files"]}
volumes:
  files: {external: true, name: $DISK}
END
    for disk in "$PROJECT-old" "$PROJECT-new"; do
        server volume create "$disk"
        DISK=$disk compose up -d
        eventually gives "$disk" inspect app "$mounted"
    done
}

# TestUpRecreateVolumes
case_volume_is_recreated_with_consent() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes: ["files:/files"]}
volumes:
  files: {labels: {tone: $TONE}}
END
    TONE=warm compose up -d
    eventually gives warm server volume inspect --format '{{.Labels.tone}}' "${PROJECT}_files"
    TONE=cold compose up -d -y
    eventually gives cold server volume inspect --format '{{.Labels.tone}}' "${PROJECT}_files"
}

# TestUpRecreateVolumesIgnoreBinds
case_bind_mount_is_no_change() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, volumes: [".:/project"]}
END
    compose up -d
    remember app
    compose up -d
    untouched app
}

write_image_mount() {
    write compose.yaml <<'END'
services:
  show:
    image: $IMAGE
    command: cat /pages/index.html
    volumes: [{type: image, source: $IMAGE, target: /pages, image: {subpath: www/}}]
END
}

# TestImageVolume
case_image_mount_shows_a_subpath() {
    write_image_mount
    compose up -d show
    eventually logs_mention 'base page' show
}

# TestImageVolumeImageAlreadyLocal
case_image_mount_is_no_change() {
    write_image_mount
    write compose.override.yaml <<<'services: {show: {command: idle}}'
    compose up -d show
    remember show
    gives 'base page' inside show cat /pages/index.html
    compose up -d show
    untouched show
}

# TestImageVolumeRecreateOnRebuild
case_image_mount_follows_a_build() {
    local tone
    write compose.yaml <<'END'
services:
  assets: {build: ., image: $REGISTRY/$PROJECT}
  show:
    image: $IMAGE
    command: cat /pages/tone
    depends_on: [assets]
    volumes: [{type: image, source: $REGISTRY/$PROJECT, target: /pages, image: {subpath: www}}]
END
    for tone in warm cold; do
        # The default serves `swarmctl up`, which builds again without the argument.
        dockerfile . "ARG TONE=$tone" "RUN echo \$TONE >/www/tone"
        compose build --build-arg TONE=$tone
        compose up -d
        eventually logs_mention $tone show
    done
}
