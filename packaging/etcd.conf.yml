# Configuration of an etcd server; start it with: etcd --config-file /etc/etcd/etcd.conf.yml
#
# Every setting is shown with its default. Take away the # in front of a key to change it.
# A variable (data-dir is ETCD_DATA_DIR) overrides this file, and a flag (--data-dir) overrides
# both. Look at the result with:      etcd config show --config-file FILE
# Find every mistake at once with:    etcd config check FILE
#
# Durations are written 5s, 10m or 2h; a bare number is nanoseconds. URLs and words may be a list
# or one text with commas. The server warns of a key that no etcd knows; the check refuses it.

# ---- This member -------------------------------------------------------------------------------

# Name of this member.
#name: default

# Directory for all data, kept readable for its owner only. Empty: <name>.etcd in the working
# directory.
#data-dir: ""

# A directory, best on a disk of its own, for the write-ahead log: every write waits for it.
#wal-dir: ""

# Where clients are served: http, https, unix or unixs, an address or localhost, and a port.
# 0.0.0.0 is every network card. For https, fill in client-transport-security below.
#listen-client-urls: http://localhost:2379

# What clients are told to dial. Names are allowed here.
#advertise-client-urls: http://localhost:2379

# HTTP (version, health, metrics) apart from gRPC; the URLs above then serve gRPC only.
#listen-client-http-urls: ""

# More places for metrics and health, for a monitoring network for example.
#listen-metrics-urls: ""

# Bytes of data above which only deletes are accepted: 0 is 2 GiB, a negative number is no limit.
#quota-backend-bytes: 0

# Most operations in one transaction, most bytes in one request.
#max-txn-ops: 128
#max-request-bytes: 1572864

# Most concurrent streams on one client connection.
#max-concurrent-streams: 4294967295

# gRPC clients that ping more often than the first are disconnected; encrypted ones only where a port
# serves no HTTP. The server pings idle clients at the second and waits the third for an answer; 0 for
# either sets both to the values below.
#grpc-keepalive-min-time: 5s
#grpc-keepalive-interval: 2h
#grpc-keepalive-timeout: 20s

# SO_REUSEPORT and SO_REUSEADDR on the listening sockets.
socket-options:
  #reuse-port: false
  #reuse-address: false

# ---- Cluster -----------------------------------------------------------------------------------

# Where other members are served, written as for clients above.
#listen-peer-urls: http://localhost:2380

# Where they are told to reach this one: that decides its id, and with the token the id of the cluster.
# These are read when the data directory is empty and never again.
#initial-advertise-peer-urls: http://localhost:2380
#initial-cluster: default=http://localhost:2380
#initial-cluster-token: etcd-cluster
# "existing" joins a running cluster that has this member on its list already.
#initial-cluster-state: new

# Instead of initial-cluster, one of these finds the other first members: a directory of an etcd that runs with
# enable-v2 (http://HOST:2379/v2/keys/discovery/TOKEN), the SRV records of a domain, or keys of another etcd.
#discovery: ""
#discovery-proxy: ""
#discovery-srv: ""
#discovery-srv-name: ""
# What becomes of a server that finds all members there: "proxy" serves clients all the same, "exit" ends it.
#discovery-fallback: proxy
discovery-config:
  #token: ""
  client:
    #endpoints: ""
    #dial-timeout: 2s
    #request-timeout: 5s
    #keepalive-time: 2s
    #keepalive-timeout: 6s
    secure:
      #insecure-transport: true
      #insecure-skip-tls-verify: false
      #cert: ""
      #key: ""
      #cacert: ""
    auth:
      #username: ""
      #password: ""

# The keys of API version 2, for old clients and for discovery.
#enable-v2: false

# "on" makes this server no member but a proxy of the cluster above, "readonly" one that refuses writes. It looks for the
# members after each interval, and gives one so long to answer, in milliseconds.
#proxy: "off"
#proxy-refresh-interval: 30000
#proxy-dial-timeout: 1000

# Learners at one time, and whether changes of members are refused that could cost the quorum.
#max-learners: 1
#strict-reconfig-check: true

# Forget all other members and go on alone: only when a quorum of them is lost for good.
#force-new-cluster: false

# Milliseconds between heartbeats, and without them until an election: at least five heartbeats.
#heartbeat-interval: 100
#election-timeout: 1000
#initial-election-tick-advance: true
#pre-vote: true

# false where a proxy between the members restarts, and its absence would pass for the leader's death.
#early-election: true

# Entries of the log between two snapshots, or 64 MiB of them, and entries kept behind one, 32 MiB at most.
#snapshot-count: 100000
#snapshot-catchup-entries: 5000

# ---- Security ----------------------------------------------------------------------------------

# TLS towards clients. With a trusted-ca-file, or with client-cert-auth, only clients with a
# certificate of that authority are served.
client-transport-security:
  #cert-file: ""
  #key-file: ""
  #client-cert-auth: false
  #trusted-ca-file: ""
  #allowed-cn: []
  #allowed-hostname: []
  #client-cert-file: ""
  #client-key-file: ""
  # A self-signed certificate, made at the first start. It encrypts and proves nothing.
  #auto-tls: false

# TLS towards other members.
peer-transport-security:
  #cert-file: ""
  #key-file: ""
  #client-cert-auth: false
  #trusted-ca-file: ""
  #allowed-cn: []
  #allowed-hostname: []
  #client-cert-file: ""
  #client-key-file: ""
  #auto-tls: false
  #skip-client-san-verification: false

# Lists of revoked certificates, in the places etcd looks for them.
ClientTLSInfo:
  #CRLFile: ""
PeerTLSInfo:
  #CRLFile: ""

# TLS1.2 or TLS1.3; suites are those of TLS 1.2 by their IANA names.
#tls-min-version: TLS1.2
#tls-max-version: ""
#cipher-suites: []

# A directory made by `etcd cert init` or `join`. What is not said above follows from it: certificates
# of both kinds, client certificates demanded, and https://localhost where no URL is given. As the
# variable ETCD_PKI_DIR it also names the configuration: etcd.conf.yml beside the directory, if there.
#pki-dir: ""

# Refuse to start when anything is to be served or advertised over plaintext http.
#require-tls: false

# The process gives up what it does not need: memory images (core dumps, debuggers), new privileges,
# other programs, and, where the kernel has landlock, writing anywhere but in the directories of its
# data, certificates, log files and sockets. Switch it off to debug.
#harden-process: true

# Private keys that every user of the machine can read are used with a warning, and a data directory with
# another mode than 0700 is closed to others where it belongs to this user. `true` leaves the directory as it
# is; `false` refuses both, as the packaged service does.
#allow-loose-modes: true

# Years a self-signed certificate lives.
#self-signed-cert-validity: 1

# Users show their password once and then a token: simple (random letters that members remember, for so
# many seconds after they were last shown), or signed:
# "jwt,sign-method=ES256,priv-key=/etc/etcd/jwt.key,pub-key=/etc/etcd/jwt.pub,ttl=5m". The keys are read
# again when their files change. With client-cert-auth the common name of a certificate is a user's name,
# too. The cost of hashing a password goes from 4 to 31; each step doubles it.
#auth-token: simple
#auth-token-ttl: 300
#bcrypt-cost: 10

# Origins that browsers may call from, and host names served over plaintext HTTP.
#cors: "*"
#host-whitelist: "*"

# ---- Logs, metrics, profiles -------------------------------------------------------------------

# debug, info, warn, error, panic or fatal; json or console.
#logger: zap
#log-level: info
#log-format: json

# default (standard error), stderr, stdout, systemd/journal, or paths of files.
#log-outputs: [default]

# Rotation of the one log file: megabytes, days, number of old files.
#enable-log-rotation: false
#log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# basic, or extensive with a latency histogram for every method.
#metrics: basic

# Profiles of the running server under /debug/pprof/, for everybody who may connect.
#enable-pprof: false

# Longer than this is logged.
#warning-apply-duration: 100ms
#warning-unary-request-duration: 300ms

# ---- History -----------------------------------------------------------------------------------

# periodic keeps the history of a time (30m, or a number of hours); revision keeps a number of
# revisions. 0 keeps all of it, and the data grows with every write.
#auto-compaction-mode: periodic
#auto-compaction-retention: "0"

# Pace of every compaction: revisions removed between two pauses (0 is 1000), and the pause. Writes go
# first even within a batch, so there is none unless asked for.
#compaction-batch-limit: 0
#compaction-sleep-interval: 0s

# Pause between two messages to a watch on which nothing happens.
#watch-progress-notify-interval: 10m

# ---- Switches ----------------------------------------------------------------------------------

# The JSON gateway under /v3/.
#enable-grpc-gateway: true

# Do not wait for the disk. Fast, and a power failure loses what was acknowledged.
#unsafe-no-fsync: false

# LeaseCheckpoint=true,LeaseCheckpointPersist=true keeps the remaining life of leases.
#feature-gates: ""

# Members compare what they hold: pause between comparisons of everything (0 is never), for which each
# reads it all, and between those of the hashes they keep anyway, with the gate CompactHashCheck.
#corrupt-check-time: 0s
#compact-hash-check-time: 1m0s
