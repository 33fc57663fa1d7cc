---
# The member's own client port may be what the update is to correct.
- name: Wait until the other members serve
  ansible.builtin.shell:
    cmd: >-
      set -o pipefail && if ({{ _etcd_old_unit_test }}); then export ETCDCTL_ENDPOINTS=$({{ _etcd_show_urls }}); fi &&
      etcdctl member list
    executable: /bin/bash
  environment: "{{ {} if etcd_mutual_tls and not _etcd_is_migrated else etcd_client_environment }}"
  delegate_to: "{{ item }}"
  loop: "{{ _etcd_members | reject('eq', inventory_hostname) | list }}"
  register: _etcd_other
  until: _etcd_other.rc == 0
  retries: "{{ etcd_timeout | int // 5 + 1 }}"
  delay: 5
  changed_when: false
