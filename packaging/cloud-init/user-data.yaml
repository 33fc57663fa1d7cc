#cloud-config
# For an image that has the package. The first member's token must not go into user data: see docs/deploy/ansible.md.
write_files:
  - path: /root/etcd.token
    permissions: "0600"
    content: TOKEN
runcmd:
  - etcd join --token-file /root/etcd.token --now --timeout 10m -w json
