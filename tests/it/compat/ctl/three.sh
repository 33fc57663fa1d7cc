# Commands that need several members, on the three of the tutorial. `show` and `show_sorted` run a
# command and print its output and exit code, with the numbers masked that differ between runs.
PATH=$PWD:$PATH
members=infra1=http://127.0.0.1:12380,infra2=http://127.0.0.1:22380,infra3=http://127.0.0.1:32380
for n in 1 2 3; do
  etcd --name infra$n --initial-cluster-token three --initial-cluster $members --initial-cluster-state new \
    --listen-client-urls http://127.0.0.1:${n}2379 --advertise-client-urls http://127.0.0.1:${n}2379 \
    --listen-peer-urls http://127.0.0.1:${n}2380 --initial-advertise-peer-urls http://127.0.0.1:${n}2380 \
    --logger=zap > $n.log 2>&1 &
  eval pid$n=$!
done
for n in 1 2 3; do until grep -q 'ready to serve client requests' $n.log; do
  sleep 0.1
  if grep -q '"level":"fatal"' $n.log; then cat $n.log >&2; exit 1; fi
done; done
all=--endpoints=127.0.0.1:12379,127.0.0.1:22379,127.0.0.1:32379
one=--endpoints=127.0.0.1:12379
# The position of "is learner" in `endpoint status`.
if [ "$ETCDCTL_EMULATED_VERSION" = 3.5 ]; then is_learner=6; else is_learner=10; fi
new=none leader=none follower=none
decimal() { if [ "$1" = none ]; then echo none; else printf '%u' "0x$1"; fi; }

# Replaces IDs, in hex and decimal, with placeholders, and masks durations, terms and indexes.
mask() {
  sed -E "s/took = .*/took = _/; s/\"took\":\"[^\"]*\"/\"took\":_/g; s/^\"Took\" : .*/\"Took\" : _/
    s/\"(raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|leader|revision)\":[0-9]+/\"\1\":_/g
    s/\"version\":\"[^\"]*\"/\"version\":_/g
    s/^\"(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|Leader|Version|Revision)\" : .*/\"\1\" : _/
    s/\. took [0-9.]+[µnm]*s/. took _/; s/^\"DBSizeInUse\" : .*/\"DBSizeInUse\" : _/
    s/added as learner to/added to/; s/,\"storageVersion\":\"3.5.0\"//g
    s/\b$new\b/NEW/g; s/\b$(decimal $new)\b/NEW/g; s/Member +NEW/Member NEW/
    s/\b$leader\b/LEADER/g; s/\b$follower\b/FOLLOWER/g"
}
once() { code=0; "$@" > out 2> err || code=$?; }
messages() { grep -hv -e '^{"level":' -e '^hint: ' "$@" || true; }
# Repeats a command with long timeouts if it prints what matches `$too_slow`.
too_slow=
run() {
  once "$@"
  if [ -n "$too_slow" ] && messages out err | grep -Eq "$too_slow"; then once "$@" --command-timeout=15s --dial-timeout=15s; fi
}
# For output whose order is not defined.
show_sorted() {
  echo "$ $*" | mask; run "$@"
  messages out err | sed 's/},{"endpoint"/},\n{"endpoint"/g' | tr -d '[]' | sed 's/,$//' | sort | mask
  echo "=> $code"
}
# Protobuf output cannot be masked, so only its presence is compared.
some() { if [ -s out ]; then echo bytes; else echo nothing; fi; }
show() { echo "$ $*" | mask; run "$@"; messages out | mask; messages err | mask; echo "=> $code"; }
# Selects the columns of a table that do not depend on timing, and drops the padding.
cells() { sed 's/│/|/g' | tr -d ' ' | grep '^|' | cut -d'|' -f"$1" | mask; }
ids() { etcdctl $all endpoint status --cluster | grep "$1" | cut -d, -f2 | tr -d ' '; }
# Repeats a command until it succeeds, for at least a minute.
eventually() {
  poll 60 600 0.1 waited "$@" || { echo "waited in vain for: $*" >&2; cat waited >&2; exit 1; }
}
# Waits until all three members have applied what is committed. `$all` may reach any of them.
applied() { for n in 1 2 3; do eventually etcdctl --endpoints=127.0.0.1:${n}2379 get foo; done; }
stores_3_7() { etcdctl --endpoints=127.0.0.1:${1}2379 endpoint status -w json | grep '"storageVersion":"3.7.0"'; }

# etcd 3.7 sets its storage version up to some seconds after it is ready.
if [ "$ETCDCTL_EMULATED_VERSION" = 3.7 ]; then for n in 1 2 3; do eventually stores_3_7 $n; done; fi
applied
show etcdctl $all member list
show etcdctl $all member list -w table
show etcdctl $one member list -w json
show etcdctl $one member list -w json --hex
show etcdctl $one member list -w fields
show etcdctl $all put foo bar
applied
show etcdctl $all get foo
show etcdctl $all get foo --consistency=s

for which in "$all" "$all --cluster" "$one --cluster"; do
  for format in simple json; do show_sorted etcdctl endpoint health $which -w $format; done
  echo "$ health $which, fields and table"
  etcdctl endpoint health $which -w fields 2>&1 | messages | mask | sort
  etcdctl endpoint health $which -w table 2>&1 | cells 2,3,5 | sort
  for format in simple json fields table protobuf; do show etcdctl endpoint hashkv $which -w $format; done
  echo "$ status $which"
  etcdctl endpoint status $which | cut -d, -f1,2,$is_learner
  for format in json fields; do etcdctl endpoint status $which -w $format | mask; done
  etcdctl endpoint status $which -w table | cells 2,3,$((is_learner + 1)),$((is_learner + 5))
  show etcdctl endpoint status $which -w protobuf
done
show etcdctl $all endpoint hashkv --rev=1
show etcdctl $all defrag
show etcdctl $one defrag --cluster
show etcdctl $all alarm list
show etcdctl $all alarm disarm
show etcdctl $all snapshot save s.db
show etcdctl $all check datascale --load=z

leads() { [ "$(ids 'B, true, false')" = "$1" ]; }
# `move-leader` must be sent to the current leader.
for format in simple json protobuf fields table; do
  leader=$(ids 'B, true, false') follower=$(ids 'B, false, false' | head -n 1)
  at=$(etcdctl $all endpoint status --cluster | grep $follower | cut -d, -f1)
  show etcdctl --endpoints=$at move-leader $follower -w $format | sed 's/:[123]2379/:PORT/'
  show etcdctl $all move-leader $leader -w $format
  show etcdctl $all move-leader $follower -w $format
  eventually leads $follower
  echo moved
done
show etcdctl $all move-leader 123
leader=none follower=none

# Adds, promotes and removes a learner, once per output format. Adding is retried because the cluster
# counts as unhealthy for a while after a change. The random ID changes the order of lists, so they
# are compared as sorted fragments.
parts() { mask | tr ',=[' '\n\n\n' | sed 's/[]{}"]//g' | sort; }
changed() { if [ $format = protobuf ]; then some; else messages out | parts; fi; messages err; echo "=> $code"; }
# The learner's ports are below the ephemeral range.
# Promoting a voter fails; etcd gives one of two reasons.
vote_again() { show etcdctl $all member promote $new | sed 's/ which is in sync with leader//'; }
for format in simple json fields table protobuf; do
  while run etcdctl $one member add infra4 --peer-urls=http://127.0.0.1:13380 --learner -w $format
    [ $code = 1 ] && grep -q -e 'unhealthy cluster' -e 'member not found' err; do sleep 0.2; done
  if [ $format = simple ]; then grep ETCD_ out | tr -d '"' > settings; fi
  applied
  new=$(etcdctl $all member list | grep ', unstarted, ' | cut -d, -f1)
  echo "$ member add -w $format"; changed
  show etcdctl $all member promote $new
  # Only the first member is known to have been connected to all others for long enough.
  show etcdctl $one member add infra5 --peer-urls=http://127.0.0.1:52380 --learner
  env $(grep -v INITIAL_ADVERTISE settings | tr '\n' ' ') etcd --data-dir $format.etcd \
    --listen-client-urls http://127.0.0.1:13379 --advertise-client-urls http://127.0.0.1:13379 \
    --listen-peer-urls http://127.0.0.1:13380 --initial-advertise-peer-urls http://127.0.0.1:13380 \
    --initial-cluster-token three --logger=zap > 4.log 2>&1 &
  pid4=$!
  until etcdctl $all member list | grep -q "^$new, started"; do
    sleep 0.1
    if ! kill -0 $pid4; then cat 4.log >&2; exit 1; fi
  done
  while run etcdctl $one member promote $new -w $format; grep -q 'in sync with leader' err; do sleep 0.1; done
  echo "$ member promote -w $format"
  # etcdctl 3.5 panics in every format but simple.
  if [ $format = simple ] || [ "$ETCDCTL_EMULATED_VERSION" != 3.5 ]; then changed; else changed | sed "s/^/mended $format: /"; fi
  for shown in simple json fields table; do etcdctl $one member list -w $shown | mask | sed 's/─//g' | tr -d ' -' | parts; done
  applied
  vote_again
  echo "$ member update -w $format"
  run etcdctl $one member update $new --peer-urls=http://127.0.0.1:13380 -w $format; changed
  echo "$ member remove -w $format"
  run etcdctl $one member remove $new -w $format; changed
  wait $pid4 || true
  applied
done
show etcdctl $all member remove $new
show etcdctl $all member update $new --peer-urls=http://127.0.0.1:13380
show etcdctl $all member promote $new
# Adds a voting member.
format=simple
while run etcdctl $one member add infra5 --peer-urls=http://127.0.0.1:52380,http://127.0.0.1:52381
  [ $code = 1 ] && grep -q -e 'unhealthy cluster' -e 'member not found' err; do sleep 0.2; done
applied
new=$(etcdctl $all member list | grep ', unstarted, ' | cut -d, -f1)
echo "$ member add, a voter"; changed
vote_again
# Before 3.5.30 etcd reports the unstarted member as unhealthy, before it checks the URL.
show etcdctl $all member add infra6 --peer-urls=http://127.0.0.1:52381 --learner |
  sed 's/Peer URLs already exists/unhealthy cluster/'
show etcdctl $all member remove $new
applied
new=none

# A dead member must not block commands, and must be named in their errors.
kill -9 $pid3; wait $pid3 || true
limit="--command-timeout=1s --dial-timeout=1s"
gone="--endpoints=127.0.0.1:32379,127.0.0.1:12379"
# Unlike a put, a read that times out cannot change the hash.
eventually etcdctl $one get foo
too_slow='[12]2379( is unhealthy|","health":false|[^,]*deadline exceeded)|failed to fetch endpoints'
show etcdctl $gone put foo baz
show etcdctl $gone get foo
show etcdctl $gone member list
for format in simple json; do show_sorted etcdctl $gone $limit endpoint health -w $format; done
show_sorted etcdctl $one $limit endpoint health --cluster
show etcdctl $gone $limit endpoint hashkv
show etcdctl $gone $limit endpoint hashkv -w json
show etcdctl $one $limit endpoint hashkv --cluster
show etcdctl $gone $limit defrag
echo "$ endpoint status"; run etcdctl $gone $limit endpoint status
messages out | cut -d, -f1,2,$is_learner; messages err; echo "=> $code"
echo "$ endpoint status --cluster"; run etcdctl $one $limit endpoint status --cluster
messages out | cut -d, -f1,2; messages err; echo "=> $code"
too_slow=
show etcdctl --endpoints=127.0.0.1:32379 $limit endpoint status --cluster
show etcdctl --endpoints=127.0.0.1:32379 $limit move-leader 123
