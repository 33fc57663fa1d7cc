---
- name: Create a token
  ansible.builtin.command:
    argv: "{{ ['etcd', 'cert', 'token', 'create', '--output=json'] + _etcd_token_flags }}"
  delegate_to: "{{ _etcd_issuers[0].item }}"
  register: _etcd_created
  no_log: true
  changed_when: true
  failed_when: false

- name: Say why there is no token
  ansible.builtin.fail:
    msg: "{{ _etcd_created.stderr | default('Ansible could not run `etcd cert token create`.', true) }}"
  when: _etcd_created.rc | default(1) != 0

- name: Join with the new token
  ansible.builtin.import_tasks: join.yml
  throttle: 1
  vars:
    _etcd_token: "{{ (_etcd_created.stdout | from_json).token }}"
