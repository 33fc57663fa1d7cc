# Where a server's time goes, from samples that `cargo bench --bench compare -- --perf FOLDER` kept:
#
#   perf script --no-inline -F comm,ip,sym,dso -i FOLDER/WORKLOAD/100.data | awk -f benches/rooms.awk
#
# A sample belongs to the innermost function that belongs to a room; what allocates, copies or waits in the
# kernel counts for whoever asked for it.

BEGIN {
  rooms = split("rustls ring:: h2:: hyper tonic tower prost openraft fjall lsm_tree etcd::storage etcd::state " \
    "etcd::watch etcd::consensus etcd::api etcd::transport etcd::types tokio", names, " ")
  split("TLS|TLS|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|openraft|" \
    "fjall|fjall|the log|state and its index|watches|consensus|API|connections|API|tokio", titles, "|")
}

# The room whose name stands first in a function's: what follows are types it works with.
function room(line, found, first, at, n) {
  first = length(line) + 1
  for (n = 1; n <= rooms; n++) {
    at = index(line, names[n])
    if (at && at < first) { first = at; found = titles[n] }
  }
  return found
}

/^[^ \t]/ { kernel = 0; place = ""; frames = 0; next }
NF && !place {
  if (!frames++) kernel = /kernel/
  place = room($0)
}
!NF && frames {
  if (!place) place = "other"
  all++; total[place]++; inside[place] += kernel; frames = 0
}

END {
  for (place in total) {
    printf "| %s | %.0f %% | %.0f %% |\n", place, 100 * total[place] / all, 100 * inside[place] / all | "sort -t'|' -k3 -rn"
  }
}
