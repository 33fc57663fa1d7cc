---
- name: Wait until this member serves
  ansible.builtin.command: etcdctl member list --write-out=json
  environment: "{{ _etcd_environment }}"
  register: _etcd_listed
  until: _etcd_listed.rc == 0
  retries: "{{ etcd_timeout | int // 5 + 1 }}"
  delay: 5
  changed_when: false

# Doctor's exit code would also count the versions and settings that differ during an update.
- name: Wait until all voting members work
  ansible.builtin.command: etcdctl doctor --write-out=json
  environment: "{{ _etcd_environment }}"
  register: _etcd_doctor
  vars:
    _etcd_voters: "{{ (_etcd_listed.stdout | from_json).members | map(attribute='isLearner', default=false) | reject | list }}"
    _etcd_spare: "{{ (_etcd_doctor.stdout | default('{}', true) | from_json).members_may_fail | default(none) }}"
  until: _etcd_doctor is not failed
  retries: "{{ etcd_timeout | int // 5 + 1 }}"
  delay: 5
  changed_when: false
  failed_when: >-
    _etcd_spare | int(-1) < (_etcd_voters | length - 1) // 2
    or _etcd_critical | difference(_etcd_known_findings | default(_etcd_critical)) | length > 0
