# Where a server's time goes, from samples that `cargo bench --bench compare -- --perf FOLDER` kept:
#
#   perf script --no-inline -F comm,ip,sym,dso -i FOLDER/WORKLOAD/100.data | awk -f benches/profile.awk
#
# A sample belongs to the innermost function that belongs to a component; what allocates, copies or waits in the
# kernel counts for the caller.

BEGIN {
  components = split("rustls aws_lc h2:: hyper tonic tower prost openraft fjall lsm_tree etcd_storage etcd_state " \
    "etcd_watch etcd_consensus etcd_api etcd_net etcd_base::types tokio", names, " ")
  split("TLS|TLS|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|HTTP/2 and gRPC|openraft|" \
    "fjall|fjall|the log|state and its index|watches|consensus|API|connections|API|tokio", titles, "|")
}

# The component named first in a symbol; later names are type parameters.
function component(line, found, first, at, n) {
  first = length(line) + 1
  for (n = 1; n <= components; n++) {
    at = index(line, names[n])
    if (at && at < first) { first = at; found = titles[n] }
  }
  return found
}

/^[^ \t]/ { kernel = 0; owner = ""; frames = 0; next }
NF && !owner {
  if (!frames++) kernel = /kernel/
  owner = component($0)
}
!NF && frames {
  if (!owner) owner = "other"
  all++; total[owner]++; inside[owner] += kernel; frames = 0
}

END {
  for (owner in total) {
    printf "| %s | %.0f %% | %.0f %% |\n", owner, 100 * total[owner] / all, 100 * inside[owner] / all | "sort -t'|' -k3 -rn"
  }
}
