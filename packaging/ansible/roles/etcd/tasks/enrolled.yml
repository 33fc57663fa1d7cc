---
- name: Keep an enrolment, or find that it needs a token
  ansible.builtin.command:
    argv: >-
      {{ ['etcd', 'join', '--if-needed', '--output=json', '--timeout=%ss' % etcd_timeout, '--dry-run=' ~ ansible_check_mode]
         + _etcd_flags }}
    expand_argument_vars: false
  register: _etcd_enrolled
  check_mode: false
  changed_when: >-
    _etcd_report.changed | default(false) or _etcd_report.needs_token | default(false)
    or _etcd_report.plan.changes | default([]) | length > 0
  failed_when:
    - _etcd_enrolled.rc != 0
    - not _etcd_report.needs_token | default(false)

- name: Refuse an enrolment under another name
  ansible.builtin.fail:
    msg: >-
      The inventory says {{ _etcd_wanted_name }}, but this host is enrolled as {{ _etcd_report.name }}.
      Use that name, or give a new application another pki_dir.
  when: _etcd_report.name | default(_etcd_wanted_name) != _etcd_wanted_name
