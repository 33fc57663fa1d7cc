# Three members with mutual TLS. docs/deploy/containers.md explains this file.
#   docker load --input etcd-image-vVERSION-amd64.tar
#   docker compose up --detach --wait
#   docker compose exec etcd1 etcdctl put foo bar
name: etcd

x-container: &container
  image: etcd:3.7.5_1.3.0
  # Docker Hub's image of this name would not be ours.
  pull_policy: never
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Only these services see the keys of the CAs.
x-ca: &ca
  <<: *container
  environment:
    ETCD_PKI_DIR: /var/lib/etcd/pki
  depends_on:
    ca: {condition: service_completed_successfully}

x-member: &member
  <<: *container
  restart: unless-stopped
  environment: &settings
    ETCD_INITIAL_CLUSTER: etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
    ETCD_LISTEN_CLIENT_URLS: https://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
    ETCD_PKI_DIR: /etc/etcd/pki
    ETCD_REQUIRE_TLS: "true"
    # Outside the data volume, so that a member that loses it replaces its old self and never begins empty.
    ETCD_MEMBER_FILE: /etc/etcd/pki/member.json
    ETCD_AUTO_REJOIN: "true"
    # A new cluster gives up the oldest history rather than refusing writes.
    ETCD_COMPACT_NEAR_QUOTA_IF_NEW: "true"
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    timeout: 10s
    start_period: 1m

services:
  etcd1:
    <<: *member
    command: etcd --name=etcd1 --advertise-client-urls=https://etcd1:2379 --initial-advertise-peer-urls=https://etcd1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd1-data:/var/lib/etcd", "etcd1-pki:/etc/etcd/pki"]
    depends_on:
      etcd1-server-cert: {condition: service_completed_successfully}
      etcd1-peer-cert: {condition: service_completed_successfully}
      issuer: {condition: service_started}

  etcd2:
    <<: *member
    command: etcd --name=etcd2 --advertise-client-urls=https://etcd2:2379 --initial-advertise-peer-urls=https://etcd2:2380
    # Only etcd1 bootstraps. Otherwise these two could form an empty cluster beside a restored etcd1.
    environment: &joining
      <<: *settings
      ETCD_INITIAL_CLUSTER_STATE: existing
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd2-data:/var/lib/etcd", "etcd2-pki:/etc/etcd/pki"]
    depends_on:
      etcd2-server-cert: {condition: service_completed_successfully}
      etcd2-peer-cert: {condition: service_completed_successfully}
      issuer: {condition: service_started}

  etcd3:
    <<: *member
    command: etcd --name=etcd3 --advertise-client-urls=https://etcd3:2379 --initial-advertise-peer-urls=https://etcd3:2380
    environment: *joining
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd3-data:/var/lib/etcd", "etcd3-pki:/etc/etcd/pki"]
    depends_on:
      etcd3-server-cert: {condition: service_completed_successfully}
      etcd3-peer-cert: {condition: service_completed_successfully}
      issuer: {condition: service_started}

  # Renews the members' certificates, and signs the one with which etcdctl connects in each of them.
  issuer:
    <<: *ca
    restart: unless-stopped
    command: >-
      etcd cert serve --advertise=https://issuer:2382
      --endpoints=https://etcd1:2379,https://etcd2:2379,https://etcd3:2379
    volumes: ["ca:/var/lib/etcd"]

  # The rest run once at each `up`. This one keeps the CAs that it finds.
  ca:
    <<: *ca
    command: etcd cert init
    volumes: ["ca:/var/lib/etcd"]
    depends_on: {}

  # --force replaces certificates that have expired while the cluster was down, which the issuer would not renew.
  etcd1-server-cert:
    <<: *ca
    command: etcd cert issue server etcd1 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd1-pki:/etc/etcd/pki"]
  etcd1-peer-cert:
    <<: *ca
    command: etcd cert issue peer etcd1 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd1-pki:/etc/etcd/pki"]
  etcd2-server-cert:
    <<: *ca
    command: etcd cert issue server etcd2 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd2-pki:/etc/etcd/pki"]
  etcd2-peer-cert:
    <<: *ca
    command: etcd cert issue peer etcd2 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd2-pki:/etc/etcd/pki"]
  etcd3-server-cert:
    <<: *ca
    command: etcd cert issue server etcd3 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd3-pki:/etc/etcd/pki"]
  etcd3-peer-cert:
    <<: *ca
    command: etcd cert issue peer etcd3 --out=/etc/etcd/pki --issuer=https://issuer:2382 --force
    volumes: ["ca:/var/lib/etcd", "etcd3-pki:/etc/etcd/pki"]

volumes:
  ca:
  etcd1-data:
  etcd1-pki:
  etcd2-data:
  etcd2-pki:
  etcd3-data:
  etcd3-pki:
