---
- name: Join the cluster
  ansible.builtin.command:
    argv: "{{ ['etcd'] + _etcd_command + ['--token-file=-', '--yes', '--output=json', '--timeout=%ss' % etcd_timeout] }}"
    stdin: "{{ _etcd_token }}"
    expand_argument_vars: false
  # Without pipelining, Ansible writes the module to a file on the host, and the token with it.
  vars:
    ansible_pipelining: true
    ansible_ssh_pipelining: true
  register: _etcd_joined
  no_log: true
  changed_when: true
  failed_when: false

# no_log would hide the error along with the token.
- name: Say why the join has failed
  ansible.builtin.fail:
    msg: "{{ _etcd_joined.stderr | default(_etcd_joined.stdout, true) | default('Ansible could not run `etcd join`.', true) }}"
  when: _etcd_joined.rc | default(1) != 0
