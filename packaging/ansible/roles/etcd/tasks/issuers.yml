---
# Also among the hosts that --limit leaves out.
- name: Find the members that serve and can issue # noqa: command-instead-of-module
  ansible.builtin.shell: systemctl --quiet is-active etcd-issuer.service && etcdctl member list --write-out=json
  delegate_to: "{{ item }}"
  loop: "{{ _etcd_hosts }}"
  register: _etcd_candidates
  ignore_unreachable: true
  changed_when: false
  failed_when: false
