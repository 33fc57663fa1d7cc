name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names the version in Cargo.toml
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends rpm createrepo-c apt-utils gnupg binutils xz-utils python3-venv \
            qemu-user binutils-aarch64-linux-gnu libc6-arm64-cross
      # Unsigned, and without a cache: what is handed out is built from the sources alone.
      - run: packaging/build target/packages
      - run: PACKAGE_ARCH=arm64 packaging/build target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ github.ref_name }}
          path: target/packages
          if-no-files-found: error
