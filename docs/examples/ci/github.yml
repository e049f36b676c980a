# Deploys each push to main. Save it as .github/workflows/deploy.yml. See docs/guides/deploy-from-ci.md.
#
# In the settings of the repository, create the environment "production", limit it to the branch main, and give it the
# secret SWARM_KEY with the content of ci.json.
name: Deploy

on:
  push:
    branches: [main]

permissions:
  contents: read

# A deployment waits for the previous one.
concurrency: production

jobs:
  deploy:
    runs-on: ubuntu-24.04
    environment: production
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Install swarmctl
        env:
          # Replace both: the tarball of `just package`, and its checksum from SHA256SUMS.
          TARBALL_URL: https://files.example.com/swarmd.tar.gz
          TARBALL_SHA256: REPLACE_WITH_THE_CHECKSUM
        run: |
          mkdir "$RUNNER_TEMP/swarm" && cd "$RUNNER_TEMP/swarm"
          curl --fail --silent --show-error --location --output swarmd.tar.gz "$TARBALL_URL"
          echo "$TARBALL_SHA256  swarmd.tar.gz" | sha256sum --check
          tar -xf swarmd.tar.gz --strip-components=1
          echo "$PWD/bin" >>"$GITHUB_PATH"

      - name: Deploy
        env:
          SWARM_KEY: ${{ secrets.SWARM_KEY }}
          # Add the variables of your compose file:
          # DB_PASSWORD: ${{ secrets.DB_PASSWORD }}
        run: |
          SWARM_CONTEXT=$(mktemp)
          export SWARM_CONTEXT
          trap 'rm "$SWARM_CONTEXT"' EXIT
          printf '%s' "${SWARM_KEY:?}" >"$SWARM_CONTEXT"

          swarmctl up --remove-orphans --rollback-on-failure
