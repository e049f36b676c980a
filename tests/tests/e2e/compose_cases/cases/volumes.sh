# shellcheck shell=bash
# Volumes and other mounts.

# `mount_of SERVICE TARGET FORMAT`
mount_of() {
    server inspect "$(containers "$1" --all --latest)" \
        --format "{{range .Mounts}}{{if eq .Destination \"$2\"}}$3{{end}}{{end}}"
}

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
    eventually running app
    named app
    gives 'local z true' mount_of app /cache '{{.Driver}} {{.Mode}} {{.RW}}'
    gives false mount_of app /settings '{{.RW}}'
    gives bind mount_of site /www '{{.Type}}'
    gives 'mounted mounted' inside app cat /settings /run/secrets/token
    not inside app touch /archive/new
    not inside app touch /settings

    inside app touch /cache/entry
    remember app
    compose "${shop[@]}" up --force-recreate -d
    eventually replaced app
    gives entry inside app ls /cache
    remember app
    compose "${shop[@]}" up --force-recreate --renew-anon-volumes -d
    eventually replaced app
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
    local disk
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, command: "true", volumes: ["files:/files"]}
volumes:
  files: {external: true, name: $DISK}
END
    server volume create "$PROJECT-old"
    server volume create "$PROJECT-new"

    for disk in "$PROJECT-old" "$PROJECT-new"; do
        DISK=$disk compose up -d
        at_once gives "$disk" mount_of app /files '{{.Name}}'
        named app
    done
}

# TestUpRecreateVolumes
case_volume_is_recreated_with_consent() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, command: "true", volumes: ["files:/files"]}
volumes:
  files: {labels: {tone: $TONE}}
END
    TONE=warm compose up -d
    at_once gives warm server volume inspect --format '{{.Labels.tone}}' "${PROJECT}_files"
    TONE=cold compose up -d -y
    at_once gives cold server volume inspect --format '{{.Labels.tone}}' "${PROJECT}_files"
}

# TestUpRecreateVolumesIgnoreBinds
case_bind_mount_is_no_change() {
    write compose.yaml <<'END'
services:
  app: {image: $IMAGE, command: "true", volumes: [".:/project"]}
END
    compose up -d
    started app
    eventually completed app
    remember app
    compose up -d
    eventually restarted app
    kept app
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
    compose up show
    mentions 'base page'
    eventually logs_mention 'base page' show
}

# TestImageVolumeImageAlreadyLocal
case_image_mount_is_no_change() {
    write_image_mount
    compose up show
    mentions 'base page'
    eventually completed show
    remember show
    compose up show
    eventually restarted show
    kept show
}

# TestImageVolumeRecreateOnRebuild
case_image_mount_follows_a_build() {
    write compose.yaml <<'END'
services:
  assets: {build: ., image: $REGISTRY/$PROJECT, command: "true"}
  show:
    image: $IMAGE
    command: cat /pages/tone
    depends_on: [assets]
    volumes: [{type: image, source: $REGISTRY/$PROJECT, target: /pages, image: {subpath: www}}]
END
    dockerfile . 'ARG TONE=plain' "RUN echo tone-\$TONE >/www/tone"
    compose build --build-arg TONE=warm
    compose up -d
    started show
    await_output show tone-
    logs_mention tone-warm show

    eventually completed assets show
    remember show
    compose build --build-arg TONE=cold
    compose up -d
    restarted show
    old_containers_removed show
    eventually completed assets show
    logs_mention tone-cold show

    dockerfile . 'RUN echo tone-edited >/www/tone'
    compose up -d --build
    eventually logs_mention tone-edited show
}
