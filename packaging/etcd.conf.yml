# Configuration of an etcd server; start it with: etcd --config-file /etc/etcd/etcd.conf.yml
#
# Every setting is shown with its default. Remove the # in front of a key to change it.
# A variable (data-dir is ETCD_DATA_DIR) overrides this file, and a flag (--data-dir) overrides
# both. Show the result with:         etcd config show --config-file FILE
# Find every mistake at once with:    etcd config check FILE
#
# Durations are written 5s, 10m or 2h; a bare number is nanoseconds. URLs and words may be a list
# or one text with commas. The server warns of a key that no etcd knows; the check refuses it.

# ---- Member --------------------------------------------------------------------------------------

# Human-readable name of this member, as in --initial-cluster.
#name: default

# Data directory, accessible to its owner only; empty means NAME.etcd in the working directory.
#data-dir: ""

# Directory for a new store if --data-dir is empty; the container image sets it. While it is empty,
# a store in its parent or in NAME.etcd is used instead.
#default-data-dir: ""

# Dedicated directory of the write-ahead log (WAL). Every write waits for the WAL, so it is best
# kept on a disk of its own.
#wal-dir: ""

# Interval at which the member reads its store slowly in the background, in order to find damage; 0
# is never.
#scrub-interval: 24h0m0s

# Convert a data directory of the Go etcd at start, and keep its files; if false, refuse such a
# directory.
#convert-data-dir: true

# File outside the data directory in which the member records its cluster. With it, a machine that
# has been a member never starts with an empty store by itself.
#member-file: ""

# URLs to listen on for clients: http, https, unix or unixs, with an IP address or localhost;
# 0.0.0.0 is every interface. Needs --advertise-client-urls as well.
#listen-client-urls: http://localhost:2379

# URLs to listen on for HTTP clients only; --listen-client-urls then serve gRPC only.
#listen-client-http-urls: ""

# URLs to listen on for other members (peers).
#listen-peer-urls: http://localhost:2380

# More URLs to listen on, for /metrics and the health endpoints.
#listen-metrics-urls: ""

# Space quota in bytes; above it an alarm is raised and only reads and deletes are accepted. 0 is 2
# GiB, negative is no limit.
#quota-backend-bytes: 0

# Memory that sizes all caches and the budgets for clients, such as 512MiB. If empty, it is the
# limit of the cgroup, or else the memory of the machine.
#memory-limit: ""

# Maximum number of operations in one transaction.
#max-txn-ops: 128

# Maximum size of a client's request in bytes.
#max-request-bytes: 1572864

# Maximum number of concurrent streams on one client connection; 0 is no limit.
#max-concurrent-streams: 4294967295

# Minimum interval between pings of a gRPC client. Faster clients are disconnected; over TLS only on
# a port that serves no HTTP.
#grpc-keepalive-min-time: 5s

# Interval between the server's pings to an idle client; 0 resets it and the timeout to their
# defaults.
#grpc-keepalive-interval: 2h0m0s

# Timeout for a client's response to a ping, after which it is disconnected; 0 resets it and the
# interval to their defaults.
#grpc-keepalive-timeout: 20s

socket-options:
  # Set SO_REUSEPORT on listeners, which allows a port that is already in use.
  #reuse-port: false
  # Set SO_REUSEADDR on listeners, which allows an address in TIME_WAIT.
  #reuse-address: false

# Number of committed entries that triggers a snapshot. 64 MiB of entries also trigger one.
#snapshot-count: 100000

# Log entries kept after a snapshot for slow followers to catch up, at most 32 MiB of them.
#snapshot-catchup-entries: 5000

# Heartbeat interval in milliseconds.
#heartbeat-interval: 100

# Milliseconds without a heartbeat until an election; at least five heartbeat intervals.
#election-timeout: 1000

# ---- Clustering ----------------------------------------------------------------------------------

# Client URLs of this member to advertise to clients and members; host names are allowed.
#advertise-client-urls: http://localhost:2379

# Peer URLs of this member to advertise to other members; they determine its member ID.
#initial-advertise-peer-urls: http://localhost:2380

# Initial cluster configuration, name=url,name=url; follows from --name when only that is given.
# Ignored once the member has data.
#initial-cluster: default=http://localhost:2380

# Use new to bootstrap a cluster, or existing to join one to which this member has been added.
# Ignored once the member has data.
#initial-cluster-state: new

# Initial cluster token; clusters with different tokens have different IDs and never mix.
#initial-cluster-token: etcd-cluster

# Run an additional election phase (pre-vote), so that a returning member does not disrupt the
# leader.
#pre-vote: true

# Elect a new leader before the election timeout when a quorum finds its connections to the leader
# closed and refused. Turn it off if a proxy between the members may restart.
#early-election: true

# Force a new one-member cluster from this member's data. Use it when the quorum is lost for good.
#force-new-cluster: false

# At start, rejoin the cluster if this member has lost its data, was removed or has new peer URLs;
# wait for the other members if need be.
#auto-rejoin: false

# Set a damaged store aside and rejoin the cluster, once a healthy quorum runs without this member.
# --auto-rejoin includes this.
#rejoin-on-damage: false

# Stay a learner that is never promoted, as a copy of the cluster in a second site.
#standby: false

# Reject membership changes that would cause quorum loss.
#strict-reconfig-check: true

# Maximum number of learners in the cluster.
#max-learners: 1

# Discovery URL used to bootstrap the cluster, instead of --initial-cluster.
#discovery: ""

# HTTP proxy for traffic to the discovery service.
#discovery-proxy: ""

# DNS domain whose SRV records are used to bootstrap the cluster.
#discovery-srv: ""

# Suffix of the SRV service name that is queried.
#discovery-srv-name: ""

discovery-config:
  # Discovery token of the cluster to bootstrap.
  #token: ""
  client:
    # Endpoints of the etcd that is the discovery service.
    #endpoints: []
    # Timeout for dialing the discovery service.
    #dial-timeout: 2s
    # Timeout for a request to the discovery service.
    #request-timeout: 5s
    # Interval between keepalive pings to the discovery service.
    #keepalive-time: 2s
    # Timeout for the discovery service's response to a keepalive ping.
    #keepalive-timeout: 6s
    secure:
      # Disable TLS for the discovery service.
      #insecure-transport: true
      # Skip verification of the discovery service's certificate.
      #insecure-skip-tls-verify: false
      # Client certificate for the discovery service.
      #cert: ""
      # Private key of --discovery-cert.
      #key: ""
      # CA bundle that verifies the discovery service's certificate.
      #cacert: ""
    auth:
      # User name for the discovery service.
      #username: ""
      # Password of --discovery-user.
      #password: ""

# What to do if the discovered cluster is full: proxy (serve as its proxy) or exit. If unset, a
# server with --discovery-token exits.
#discovery-fallback: proxy

# Run as a proxy, not a member, of the cluster that --initial-cluster or discovery names; readonly
# refuses writes.
#proxy: "off"

# Interval in milliseconds at which a proxy refreshes its list of members.
#proxy-refresh-interval: 30000

# Timeout in milliseconds for a proxy to dial a member.
#proxy-dial-timeout: 1000

# This member's Kubernetes StatefulSet; --name is its pod. The member then bootstraps, joins,
# rejoins and leaves its cluster by itself, and needs no --initial-cluster.
#statefulset: ""

# Directory with the token, the CA certificate and the namespace for the Kubernetes API.
#statefulset-service-account-dir: /var/run/secrets/kubernetes.io/serviceaccount

# The Secret whose CAs issue and renew the pod's certificates, in the files that the TLS settings
# name. The first pod of a new cluster fills an empty Secret.
#statefulset-ca-secret: ""

# Secrets in which the pods keep a client certificate, user=secret,user=secret.
#statefulset-client-secrets: []

# The ConfigMap with users and roles. The pod applies them and enables authentication before it
# serves clients, and again when they change.
#statefulset-auth-config-map: ""

# Secrets without which Kubernetes starts no pod; etcdctl doctor reports one that is missing.
#statefulset-mounted-secrets: []

# Host names and addresses for the server certificate, besides those of --advertise-client-urls and
# localhost.
#statefulset-server-names: []

# Validity period of the certificates that the pod issues, such as 12h or 30d.
#statefulset-cert-ttl: 90d

# ---- Security ------------------------------------------------------------------------------------

# Origins that browsers may call from (CORS); * allows all. If unset, a member that was converted
# from etcd 3.3 allows none.
#cors: "*"

# Acceptable host names of plaintext HTTP requests; * or empty allows all.
#host-whitelist: "*"

client-transport-security:
  # Path to the server's TLS certificate for clients, PEM.
  #cert-file: ""
  # Path to the private key of --cert-file, PEM.
  #key-file: ""
  # Enable client certificate authentication; a certificate's common name is then a user name.
  #client-cert-auth: false
  # Path to the trusted CAs of client certificates; setting it makes certificates mandatory.
  #trusted-ca-file: ""
  # Allowed common names (CN) of client certificates.
  #allowed-cn: []
  # Allowed SAN host names of client certificates.
  #allowed-hostname: []
  # Serve clients with a generated, self-signed certificate if none is given. It encrypts but does
  # not authenticate.
  #auto-tls: false

ClientTLSInfo:
  # Path to the revocation list (CRL) of client certificates.
  #CRLFile: ""

peer-transport-security:
  # Path to the TLS certificate for peers, PEM.
  #cert-file: ""
  # Path to the private key of --peer-cert-file, PEM.
  #key-file: ""
  # Enable peer certificate authentication.
  #client-cert-auth: false
  # Path to the trusted CAs of peer certificates.
  #trusted-ca-file: ""
  # Allowed common names (CN) of peer certificates.
  #allowed-cn: []
  # Allowed SAN host names of peer certificates.
  #allowed-hostname: []
  # Path to the certificate for connections to peers; --peer-cert-file if empty.
  #client-cert-file: ""
  # Path to the private key of --peer-client-cert-file.
  #client-key-file: ""
  # Serve peers with a generated, self-signed certificate if none is given.
  #auto-tls: false
  # Skip verification of the SAN field in the certificates of peers.
  #skip-client-san-verification: false

PeerTLSInfo:
  # Path to the revocation list (CRL) of peer certificates.
  #CRLFile: ""

# Minimum TLS version: TLS1.2 or TLS1.3.
#tls-min-version: TLS1.2

# Maximum TLS version: TLS1.2 or TLS1.3; empty is the newest.
#tls-max-version: ""

# Allowed TLS 1.2 cipher suites by their IANA names; empty allows all that are supported.
#cipher-suites: []

# Validity of generated certificates in years.
#self-signed-cert-validity: 1

# Refuse to start if a URL to listen on or to advertise is plaintext http.
#require-tls: false

# Accept private keys and data that other users can read. If unset, such keys get a warning and the
# data directory is changed to mode 0700; true leaves the directory as it is; false refuses both, as
# the packaged service does.
#allow-loose-modes: true

# Directory made by `etcd cert`. Settings that are not given follow from it: client and peer
# certificates, certificate authentication, and https on localhost. As a flag or variable it also
# selects the etcd.conf.yml beside the directory, if there is one.
#pki-dir: ""

# Disable core dumps, ptrace and new privileges. Where the kernel has Landlock, also forbid running
# programs and writing outside the server's directories. Turn it off to debug.
#harden-process: true

# Type of the authentication tokens: simple, or jwt with its options, such as
# jwt,sign-method=ES256,priv-key=FILE,pub-key=FILE,ttl=5m. Changed key files are reloaded.
#auth-token: simple

# Seconds after its last use at which a simple token expires.
#auth-token-ttl: 300

# Cost of the bcrypt algorithm that hashes passwords, 4 to 31; each step doubles the work.
#bcrypt-cost: 10

# Encrypt the data directory with this master key: the path of a file from `etcdutl encryption
# keygen`, credential:NAME for a systemd credential, or kms:PATH for the socket of a Kubernetes KMS
# v2 plugin.
#encryption-key: ""

# Earlier master keys, written like --encryption-key, which only decrypt. Without --encryption-key
# the data is rewritten in plaintext.
#encryption-old-keys: []

# How long the start waits for a key service to be ready, and for each of its responses.
#encryption-kms-timeout: 30s

# ---- Logging, monitoring and profiling -----------------------------------------------------------

# Level of detail of the metrics: basic, or extensive with histograms of all gRPC methods.
#metrics: basic

# Serve profiles under /debug/pprof/ to every client that may connect.
#enable-pprof: false

# Log a warning if applying a request takes longer.
#warning-apply-duration: 100ms

# Log a warning if a unary request takes longer.
#warning-unary-request-duration: 300ms

# Logger: zap, or capnslog, which stands for --log-format=console.
#logger: zap

# Log level: debug, info, warn, error, panic or fatal.
#log-level: info

# Log format: json, or console for people.
#log-format: json

# Log outputs: default (standard error), stderr, stdout, systemd/journal, or paths of files.
#log-outputs: [default]

# Enable log rotation of the one file in --log-outputs.
#enable-log-rotation: false

# Log rotation: maxsize in MB, maxage in days, maxbackups in files.
#log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# Write an audit log, one JSON line for each request: the path of a file, stdout, systemd/journal,
# syslog or syslog-rfc5424. The last three may be followed by :SOCKET.
#audit-log-output: ""

# What to do while the audit log cannot be written: drop (and count) lines, or refuse requests.
#audit-log-mode: drop

# YAML file with rules that choose what the audit log records, read again at SIGHUP. Without one,
# everything is recorded.
#audit-log-policy-file: ""

# Rotation of the audit log's file, with the keys of --log-rotation-config-json.
#audit-log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# Send traces of requests to an OpenTelemetry collector, by OTLP over plaintext gRPC.
#enable-distributed-tracing: false

# Address of the collector, as host:port.
#distributed-tracing-address: localhost:4317

# The resource attribute service.name of the traces.
#distributed-tracing-service-name: etcd

# The resource attribute service.instance.id of the traces; left out if empty.
#distributed-tracing-instance-id: ""

# Requests traced per million, 0 to 1000000. The sampling decision in a caller's traceparent takes
# precedence.
#distributed-tracing-sampling-rate: 0

# etcd 3.3's name for --log-level=debug.
#debug: false

# etcd 3.3's name for --log-outputs.
#log-output: []

# etcd 3.3's levels, such as etcdserver=WARNING,security=DEBUG; the most verbose one becomes
# --log-level.
#log-package-levels: []

# ---- Other ---------------------------------------------------------------------------------------

# The etcd version that the server reports to clients, in metrics and in --version. It does not
# change what is accepted, stored or sent to other members.
#emulated-version: "3.7"

# Serve API version 2, for old clients and for discovery. If unset, a member that was converted from
# etcd 3.3 serves it.
#enable-v2: false

# The prefix below which the Go etcd has kept the keys of API version 2; the conversion of its data
# directory copies them from there.
#experimental-enable-v2v3: ""

# Enable the gRPC gateway, which serves JSON under /v3/.
#enable-grpc-gateway: true

# Interval of progress notifications to an idle watch.
#watch-progress-notify-interval: 10m0s

# Feature gates as Name=true,Other=false. AllAlpha and AllBeta stand for every gate of their stage.
#feature-gates: ""

# Lock the process's memory in RAM, so that it is never swapped; freed memory is then not returned
# to the system. Needs an unlimited RLIMIT_MEMLOCK (LimitMEMLOCK=infinity in the unit) or
# CAP_IPC_LOCK.
#memory-mlock: false

# How the retention is measured: periodic (by time) or revision (by number of revisions).
#auto-compaction-mode: periodic

# History that automatic compaction keeps: a duration such as 30m, a number of hours, or of
# revisions. 0 keeps all of it, so the data grows with every write.
#auto-compaction-retention: "0"

# Compact the oldest history when the space quota is nearly used, so that history never stops
# writes, and disarm the alarm NOSPACE when there is room. Also set by a file of this name in
# --pki-dir.
#compact-near-quota: false

# Maximum revisions deleted in one batch of a compaction: 0 is 1000, negative no limit.
#compaction-batch-limit: 0

# Pause between the batches of a compaction; writes go first even without one.
#compaction-sleep-interval: 0s

# Disable fsync. Unsafe: a power failure loses acknowledged writes.
#unsafe-no-fsync: false

# Interval of corruption checks that read all data of all members; 0 is never.
#corrupt-check-time: 0s

# Interval of the comparisons that the feature gate CompactHashCheck enables.
#compact-hash-check-time: 1m0s
