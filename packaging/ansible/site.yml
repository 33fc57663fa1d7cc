---
- name: Run etcd, and enrol its applications
  hosts: etcd:etcd_clients
  become: true
  gather_facts: false
  strategy: linear
  roles:
    - etcd
