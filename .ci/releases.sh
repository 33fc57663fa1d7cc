# The release whose programs we work with, and from which the tests upgrade. It stays while the version rises.
# shellcheck shell=bash disable=SC2034 # for the scripts that source this one

release_version=1.0.2
release_commit=85051b075e498aa4e3af29a5d1fdcdb7f22a5796

changelog_versions() { sed -n 's/^## \([0-9.]*\)$/\1/p' "$(dirname "${BASH_SOURCE[0]}")/../CHANGELOG.md"; }
