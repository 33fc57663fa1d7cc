#!/bin/bash
# play.sh BLOCK: pastes a block of the manual into a new shell of root, in a booted container, and prints its output.
set -euo pipefail
# shellcheck source=tests/manual/transcript.sh
. /guest/transcript.sh
block=$1
cd /root
if ! env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root DEBIAN_FRONTEND=noninteractive \
  bash -e "$block" </dev/null >"$block.out" 2>&1; then
  { echo "this block of the manual failed:"; cat "$block" "$block.out"; } >&2
  exit 1
fi
keep_transcript /guest/transcripts "$block" <"$block.out"
cat "$block.out"
