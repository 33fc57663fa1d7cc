# What `etcd init --set certs-dev/set.yml --pki-dir certs-dev/pki` makes beside the certificates
# every directory has. Everything is short-lived, and every file name ends in the suffix, so that none
# is mistaken for a real one.
suffix: .insecure
ca-ttl: 30d
ttl: 5d

# Members of a cluster on this machine; names and addresses beyond NAME and the local ones.
members:
  infra1: []
  infra2: []
  infra3: [db3.example.org]

# Clients that are let in, and one of another CA that every server has to refuse.
clients: [app]
strangers: [stranger]
