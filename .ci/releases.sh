# The releases from which the tests upgrade.
# shellcheck shell=bash

# A release is the last commit that had its version when it reached main. Git does not tell which that was, because
# the number may be raised in the middle of a change.
declare -A commit_of=(
  [0.7.0]=ac612432b34cb07d160f769b7c0bddf37096e7a9
  [0.8.0]=72acada8510539fb39bd18629fd2e1cd8c27e80c
  [0.9.0]=8e90ab802fe7050a97c4f645e6b43471aa75806f
  [0.10.0]=30298b92fda1c0bcd33365ff24719328fabb1dec
  [0.11.0]=7b9c1ba5522f0b1291c5498ff2fdd7e6f653f518
  [0.12.0]=4499c4d16f2d1381521b9bc69e77e886d672ecbe
  [0.13.0]=2ceac6cbcf7cc0daeab8c579c6c74d09fd51c807
  [0.14.0]=f5bb1b5e387e652dbb4b8dbbd68bbe3586aaa35e
  [0.15.0]=f37e3920ce8ad98b1432b460aec641cffc787f5f
  [0.15.1]=3d134decd2b668cc4012383c9669d8cd092c6d96
  [0.16.0]=3cbf15be298aa7936c36c2019d0cd750da7f746d
  [0.17.0]=af03bf52545c7833fb2db051ecab825afe2103a1
  [0.18.0]=7fab9176292f957e424f2cc5922c93897e4f5e9d
  [0.19.0]=81d19b3be1000134d6a278009282833e8a0bec4f
  [0.20.0]=760fc36867fea22830e90448ab179677a58690d8
  [0.20.1]=e08ad43d86f5ebc9ca792709d4a3a57667f89646
  [0.21.0]=bf8773abb38536d0b39377be42cb69aee27af01b
  [0.22.0]=ad07e1ddb25cdb28a3b9f57adc57c8a92d5a0f81
  [0.23.0]=877d6c0c21834a6219c46ccb61eb06baaac274f0
  [0.24.0]=cc2fda26820566a043b56b4bfd5f1484084609d3
  [0.25.0]=2da0f6237e5341798915ebee5232a4699f15024f
  [1.0.0]=03ad0eaabb28ca9e5379d4fede446f49cc3ce6b9
  [1.0.1]=bf1274eda32e14d554f6e72ba3225f4c68ddd76d
  [1.0.2]=85051b075e498aa4e3af29a5d1fdcdb7f22a5796
)
# shellcheck disable=SC2034 # for the scripts that source this one
oldest_commit=e857114f54211aee5601ad715657d53d7ab86663

changelog_versions() { sed -n 's/^## \([0-9.]*\)$/\1/p' "$(dirname "${BASH_SOURCE[0]}")/../CHANGELOG.md"; }

# The commit of the changelog's second version.
previous_commit() {
  local version
  version=$(changelog_versions | sed -n 2p)
  if [[ -z ${commit_of[$version]:-} ]]; then
    echo ".ci/releases.sh: the previous release is $version, which is not listed; add its last commit on main to commit_of" >&2
    return 1
  fi
  echo "${commit_of[$version]}"
}
