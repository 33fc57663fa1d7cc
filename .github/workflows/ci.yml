name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The step packages needs root on Debian 12, and boots systemd in containers of its own.
      image: rust:1-bookworm
      options: --init --privileged --cgroupns=host --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build the programs and packages of the release.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends zstd
          # Ubuntu's kernel otherwise restricts the user namespaces in which many tests run.
          echo 0 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python, Java and Maven
        run: |
          micromamba create --yes --prefix /opt/languages --override-channels --channel conda-forge \
            "python=$(cat .python-version)" openjdk=25 maven=3.10
          echo /opt/languages/bin >>"$GITHUB_PATH"
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/etcd-ci
            ~/.cache/go-build
            ~/go/pkg/mod
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('Cargo.*', '.ci/*', 'packaging/lib/binaries.sh', 'tests/packages/prepare.sh', 'tests/clients/**', 'tests/*/go.sum') }}
          restore-keys: ci-
      # GitHub sets CI=true.
      - run: .ci/run
