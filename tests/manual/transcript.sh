# Records what a block of the manual printed, for `outputs` beside this file.
# shellcheck shell=sh

# A block is either NAME, or PAGE/NUMBER-MARK. Its output comes on standard input.
keep_transcript() { # DIRECTORY BLOCK
  case ${2##*/} in
  [0-9]*) transcript=$1/$(basename "$(dirname "$2")") ;;
  *) transcript=$1/${2##*/} ;;
  esac
  mkdir -p "$transcript"
  transcript=$transcript/$(date +%s%N)
  cp "$2" "$transcript.sh"
  cat >"$transcript.out"
}
