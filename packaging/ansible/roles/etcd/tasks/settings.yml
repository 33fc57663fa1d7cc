---
- name: Bring the settings to their values
  ansible.builtin.command:
    argv: "{{ ['etcd', 'config', item.key, '--output=json', '--dry-run=' ~ _etcd_dry_run] + item.value }}"
    expand_argument_vars: false
  loop: "{{ _etcd_setting_words | dict2items | selectattr('value') | list }}"
  loop_control:
    label: "{{ item.key }}"
  register: _etcd_configured
  check_mode: false
  changed_when:
    - _etcd_configured.rc == 0
    - (_etcd_configured.stdout | from_json).changed or (_etcd_configured.stdout | from_json).would_edit | default([]) | length > 0
