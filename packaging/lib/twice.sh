# Shared by the build, its tests and CI, each of which has a say and a fail of its own.
# shellcheck shell=bash

# Retries a download once.
twice() { # COMMAND...
  "$@" && return
  say "trying once more: $*"
  "$@"
}
