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

# Path to the data directory, which only its owner should be able to access. Defaults to NAME.etcd
# in the working directory.
#data-dir: ""

# Data directory to use if --data-dir is not set; the container image sets this flag. If this
# directory is empty, but its parent directory or NAME.etcd contains etcd data, etcd uses that data
# instead.
#default-data-dir: ""

# Dedicated directory for the write-ahead log (WAL). Every write waits for the WAL, so a separate
# disk is best.
#wal-dir: ""

# Interval between background checks of the member's files for corruption; 0 disables the checks.
#scrub-interval: 24h0m0s

# At startup, convert a data directory that the Go etcd wrote, and keep the original files. If
# false, refuse to start on such a directory.
#convert-data-dir: true

# File outside the data directory that records which cluster this member belongs to. If the data
# directory is lost, this file stops etcd from bootstrapping an empty cluster.
#member-file: ""

# URLs to listen on for clients: http, https, unix or unixs, with an IP address or localhost;
# 0.0.0.0 is every interface. Needs --advertise-client-urls as well.
#listen-client-urls: http://localhost:2379

# URLs to listen on for HTTP clients only; --listen-client-urls then serve gRPC only.
#listen-client-http-urls: ""

# URLs to listen on for other members (peers).
#listen-peer-urls: http://localhost:2380

# Additional URLs that serve /metrics and the health endpoints.
#listen-metrics-urls: ""

# Space quota in bytes. Above the quota, etcd raises an alarm and accepts only reads and deletes. 0
# means 2 GiB; a negative value disables the quota.
#quota-backend-bytes: 0

# Amount of memory from which etcd derives the sizes of its caches and client buffers, such as
# 512MiB. Defaults to the cgroup's memory limit, or else to the machine's memory.
#memory-limit: ""

# Maximum number of operations in one transaction.
#max-txn-ops: 128

# Maximum size of a client's request in bytes.
#max-request-bytes: 1572864

# Maximum number of concurrent streams on one client connection; 0 is no limit.
#max-concurrent-streams: 4294967295

# Minimum interval between a gRPC client's pings. Clients that ping more often are disconnected.
# With TLS, the limit applies only to ports that serve gRPC alone.
#grpc-keepalive-min-time: 5s

# Interval between the server's pings to an idle client. 0 selects the defaults for both this flag
# and --grpc-keepalive-timeout.
#grpc-keepalive-interval: 2h0m0s

# Time to wait for the response to a ping before disconnecting the client. 0 selects the defaults
# for both this flag and --grpc-keepalive-interval.
#grpc-keepalive-timeout: 20s

socket-options:
  # Set SO_REUSEPORT on listeners, so that etcd can bind a port that is already in use.
  #reuse-port: false
  # Set SO_REUSEADDR on listeners, so that etcd can bind an address in TIME_WAIT.
  #reuse-address: false

# Number of committed entries that triggers a snapshot. etcd also takes a snapshot after 64 MiB of
# entries.
#snapshot-count: 100000

# Log entries kept after a snapshot for slow followers to catch up, limited to 32 MiB in total.
#snapshot-catchup-entries: 5000

# Heartbeat interval in milliseconds.
#heartbeat-interval: 100

# Time in milliseconds that a follower waits for a heartbeat before starting an election. Must be at
# least five heartbeat intervals.
#election-timeout: 1000

# ---- Clustering ----------------------------------------------------------------------------------

# Client URLs of this member to advertise to clients and members; host names are allowed.
#advertise-client-urls: http://localhost:2379

# Peer URLs of this member to advertise to other members; the member ID is derived from these URLs.
#initial-advertise-peer-urls: http://localhost:2380

# Initial members of the cluster, as name=url,name=url. If you set only --name, the default uses
# that name. Ignored once the member has data.
#initial-cluster: default=http://localhost:2380

# Use new to bootstrap a cluster, or existing to join a cluster to which this member has been added.
# Ignored once the member has data.
#initial-cluster-state: new

# Token that distinguishes this cluster during bootstrap. Clusters with different tokens have
# different IDs, and reject each other's members.
#initial-cluster-token: etcd-cluster

# Run an additional election phase (pre-vote), so that a returning member does not disrupt the
# leader.
#pre-vote: true

# Elect a new leader without waiting for the election timeout when a quorum of members see that the
# leader has closed its connections and refuses new connections. Disable this setting if members
# connect through a proxy that may restart.
#early-election: true

# Force a new one-member cluster from this member's data. Use this only when the quorum is
# permanently lost.
#force-new-cluster: false

# At startup, rejoin the cluster automatically if this member has lost its data, was removed or has
# new peer URLs. The member waits until the other members are available.
#auto-rejoin: false

# If this member's data is corrupted, move the data aside and rejoin the cluster, once the other
# members have a healthy quorum. Implied by --auto-rejoin.
#rejoin-on-damage: false

# Run as a standby: a learner that is never promoted and keeps a copy of the data at a second site.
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
    # Endpoints of the etcd cluster that acts as the discovery service.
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

# What etcd does if discovery finds that the cluster already has all its members: proxy (run as a
# proxy for the cluster) or exit. With --discovery-token, the default is exit.
#discovery-fallback: proxy

# Run as a proxy instead of a member. The proxy finds the cluster through --initial-cluster or
# discovery; readonly rejects writes.
#proxy: "off"

# Interval in milliseconds at which a proxy refreshes its list of members.
#proxy-refresh-interval: 30000

# Timeout in milliseconds for a proxy to dial a member.
#proxy-dial-timeout: 1000

# Let a proxy serve clients without a certificate although its own certificate is from the built-in
# CAs. Everybody who can reach the proxy then has its access.
#proxy-insecure-allow-any-client: false

# Name of the Kubernetes StatefulSet that runs this member; --name must be the pod's name. The
# member then bootstraps, joins, rejoins and leaves the cluster automatically, without
# --initial-cluster.
#statefulset: ""

# Directory with the token, the CA certificate and the namespace for the Kubernetes API.
#statefulset-service-account-dir: /var/run/secrets/kubernetes.io/serviceaccount

# Secret with the CAs that sign the pod's certificates. The pod writes and renews the certificates
# at the paths in the TLS settings. If the Secret is empty, the first pod of a new cluster creates
# the CAs.
#statefulset-ca-secret: ""

# Secrets in which the pods store and renew client certificates, as user=secret,user=secret.
#statefulset-client-secrets: []

# ConfigMap that declares users and roles. The pod applies the ConfigMap and enables authentication
# before serving clients, and also applies later changes.
#statefulset-auth-config-map: ""

# Names of the Kubernetes Secrets that the pods must mount to start. `etcdctl doctor` reports any of
# these Secrets that is missing.
#statefulset-mounted-secrets: []

# Host names and addresses for the server certificate, besides those of --advertise-client-urls and
# localhost.
#statefulset-server-names: []

# Validity period of the certificates that the pod issues, such as 12h or 30d.
#statefulset-cert-ttl: 90d

# ---- Security ------------------------------------------------------------------------------------

# Origins that browsers may call from (CORS); * allows all. If unset, a member that was converted
# from etcd 3.3 allows no origins.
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
  # Path to a proxy's certificate for connections to members; --cert-file if empty.
  #client-cert-file: ""
  # Path to the private key of --client-cert-file.
  #client-key-file: ""
  # Serve clients with a generated, self-signed certificate if none is given. Such a certificate
  # encrypts traffic but does not authenticate the server.
  #auto-tls: false

ClientTLSInfo:
  # Path to the revocation list (CRL) of client certificates. The built-in CAs need no setting.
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
  # Path to the revocation list (CRL) of peer certificates. The built-in CAs need no setting.
  #CRLFile: ""

# Minimum TLS version: TLS1.2 or TLS1.3.
#tls-min-version: TLS1.2

# Maximum TLS version: TLS1.2 or TLS1.3; defaults to the newest supported version.
#tls-max-version: ""

# Allowed TLS 1.2 cipher suites by their IANA names; empty allows all that are supported.
#cipher-suites: []

# Validity of generated certificates in years.
#self-signed-cert-validity: 1

# Refuse to start if a URL to listen on or to advertise is plaintext http. A metrics URL on loopback
# is exempt.
#require-tls: false

# Whether to accept private keys and a data directory that other users can read. If unset, etcd
# warns about such keys and changes the data directory to mode 0700. If true, etcd leaves the
# directory unchanged. If false, as in the packaged service, etcd refuses to start with such
# permissions.
#allow-loose-modes: null

# Certificate directory created by `etcd cert`. By default, etcd then uses the client and peer
# certificates in this directory, requires certificate authentication, and uses https URLs on
# localhost. If you set this as a flag or variable, etcd also reads any etcd.conf.yml next to the
# directory.
#pki-dir: ""

# Disable core dumps, ptrace and new privileges. Where the kernel has Landlock, also forbid running
# programs and writing outside the server's directories. Disable this setting to attach a debugger.
#harden-process: true

# Type of the authentication tokens: simple, or jwt with its options, such as
# jwt,sign-method=ES256,priv-key=FILE,pub-key=FILE,ttl=5m. Changed key files are reloaded.
#auth-token: simple

# Number of seconds after which an unused simple token expires.
#auth-token-ttl: 300

# Cost of the bcrypt algorithm that hashes passwords, 4 to 31; each step doubles the work.
#bcrypt-cost: 10

# Encrypt the data directory with this master key: the path of a file from `etcdutl encryption
# keygen`, credential:NAME for a systemd credential, or kms:PATH for the socket of a Kubernetes KMS
# v2 plugin.
#encryption-key: ""

# Previous master keys, used only to decrypt, in the same format as --encryption-key. If
# --encryption-key is not set, etcd rewrites the data in plaintext.
#encryption-old-keys: []

# How long etcd waits at startup for the KMS plugin to be ready, and for each response from the
# plugin.
#encryption-kms-timeout: 30s

# ---- Logging, monitoring and profiling -----------------------------------------------------------

# Level of detail of the metrics: basic, or extensive with histograms of all gRPC methods.
#metrics: basic

# Serve profiles under /debug/pprof/ to every client that may connect.
#enable-pprof: false

# Log a warning if applying a request takes longer than this.
#warning-apply-duration: 100ms

# Log a warning if a unary request takes longer than this.
#warning-unary-request-duration: 300ms

# Logger to use: zap or capnslog. Choosing capnslog is the same as --log-format=console.
#logger: zap

# Log level: debug, info, warn, error, panic or fatal.
#log-level: info

# Log format: json, or console for human-readable lines.
#log-format: json

# Log outputs: default (standard error), stderr, stdout, systemd/journal, or paths of files.
#log-outputs: [default]

# Rotate the log file. --log-outputs must name exactly one file.
#enable-log-rotation: false

# Log rotation: maxsize in MB, maxage in days, maxbackups in files.
#log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# Write an audit log, one JSON line for each request: the path of a file, stdout, systemd/journal,
# syslog or syslog-rfc5424. The last three may be followed by :SOCKET.
#audit-log-output: ""

# What etcd does while the audit log cannot be written: drop keeps serving requests and counts the
# lost lines; refuse rejects the requests.
#audit-log-mode: drop

# YAML file with rules that select which requests the audit log records; reloaded on SIGHUP. By
# default, all requests are recorded.
#audit-log-policy-file: ""

# Rotation of the audit log file, in the same format as --log-rotation-config-json.
#audit-log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# Send traces of requests to an OpenTelemetry collector, by OTLP over plaintext gRPC.
#enable-distributed-tracing: false

# Address of the OpenTelemetry collector, as host:port.
#distributed-tracing-address: localhost:4317

# The resource attribute service.name of the traces.
#distributed-tracing-service-name: etcd

# The resource attribute service.instance.id of the traces; left out if empty.
#distributed-tracing-instance-id: ""

# Number of requests to trace per million, 0 to 1000000. If a request has a traceparent header, that
# header decides whether the request is traced.
#distributed-tracing-sampling-rate: 0

# etcd 3.3's name for --log-level=debug.
#debug: false

# etcd 3.3's name for --log-outputs.
#log-output: []

# etcd 3.3's per-package log levels, such as etcdserver=WARNING,security=DEBUG. The most verbose
# level is used as --log-level.
#log-package-levels: []

# ---- Other ---------------------------------------------------------------------------------------

# The etcd version that the server reports to clients, in metrics and in --version. This setting
# does not affect the API, the stored data or the peer protocol.
#emulated-version: "3.7"

# Serve the v2 API, for old clients and for discovery. Enabled by default on a member that was
# converted from etcd 3.3.
#enable-v2: false

# Prefix under which the Go etcd stored v2 keys. Used only to import the v2 keys when the Go etcd's
# data directory is converted.
#experimental-enable-v2v3: ""

# Enable the gRPC gateway, which serves JSON under /v3/.
#enable-grpc-gateway: true

# Interval of progress notifications to an idle watch.
#watch-progress-notify-interval: 10m0s

# Feature gates as Name=true,Other=false. AllAlpha sets all alpha gates, and AllBeta sets all beta
# gates.
#feature-gates: ""

# Lock the process's memory in RAM, so that it is never swapped; freed memory is then not returned
# to the system. Needs an unlimited RLIMIT_MEMLOCK (LimitMEMLOCK=infinity in the unit) or
# CAP_IPC_LOCK.
#memory-mlock: false

# How --auto-compaction-retention is measured: periodic (by time) or revision (by number of
# revisions).
#auto-compaction-mode: periodic

# How much history automatic compaction keeps: a duration such as 30m or a number of hours in
# periodic mode, or a number of revisions in revision mode. 0 keeps all history, so the data grows
# with every write.
#auto-compaction-retention: "0"

# Compact the oldest history when the space quota is nearly full, so that old revisions never block
# writes, and disarm the NOSPACE alarm once space is free. A file named compact-near-quota in
# --pki-dir also enables this.
#compact-near-quota: false

# Maximum number of revisions deleted in one compaction batch. 0 means 1000; a negative value means
# no limit.
#compaction-batch-limit: 0

# Pause between compaction batches. Client writes take priority over compaction even without a
# pause.
#compaction-sleep-interval: 0s

# Disable fsync. Unsafe: a power failure loses acknowledged writes.
#unsafe-no-fsync: false

# Interval between corruption checks that read all data of all members; 0 disables the checks.
#corrupt-check-time: 0s

# Interval between the corruption checks that the feature gate CompactHashCheck enables.
#compact-hash-check-time: 1m0s
