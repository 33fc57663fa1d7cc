# Names the commit that `etcd --version` reports. Only src/bin/etcd.rs reads the variable, so a new commit recompiles no more.
# shellcheck shell=bash

export_commit() { # CHECKOUT
  local commit
  # Unpacked sources may lie inside another project's repository.
  if [[ -z ${ETCD_GIT_SHA:-} && -e $1/.git ]] && commit=$(git -C "$1" rev-parse --verify HEAD); then
    # Git's own abbreviation depends on the clone, which would make builds differ.
    export ETCD_GIT_SHA=${commit:0:12}
  fi
}
