# Deploys each push to the default branch. Save it as .gitlab-ci.yml. See docs/guides/deploy-from-ci.md.
#
# In the CI/CD settings of the project, add the protected variable SWARM_CONTEXT of the type File, with the content of
# ci.json. Add the variables of your compose file there too. The runner must allow Docker-in-Docker with TLS.
deploy:
  stage: deploy
  environment: production
  # A deployment waits for the previous one.
  resource_group: production
  timeout: 30m
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH

  # swarmctl needs glibc, which the image docker:cli lacks.
  image: debian:13-slim
  services:
    - docker:28-dind

  variables:
    # Replace both: the tarball of `just package`, and its checksum from SHA256SUMS.
    TARBALL_URL: https://files.example.com/swarmd.tar.gz
    TARBALL_SHA256: REPLACE_WITH_THE_CHECKSUM
    DOCKER_HOST: tcp://docker:2376
    DOCKER_TLS_CERTDIR: /certs
    DOCKER_TLS_VERIFY: "1"
    DOCKER_CERT_PATH: /certs/client

  before_script:
    - apt-get update
    - apt-get install --yes --no-install-recommends ca-certificates curl docker-buildx docker-cli git
    - curl --fail --silent --show-error --location --output /tmp/swarmd.tar.gz "$TARBALL_URL"
    - echo "$TARBALL_SHA256  /tmp/swarmd.tar.gz" | sha256sum --check
    - tar -xf /tmp/swarmd.tar.gz --directory /usr/local --strip-components=1 --wildcards '*/bin/swarmctl'

  script:
    - swarmctl up --remove-orphans --rollback-on-failure
