---
# The server writes member.json once it serves under the package's unit.
- name: See whether the member is still to be taken over
  ansible.builtin.shell: >-
    { {{ _etcd_old_unit_test }}; } || { test -d /etc/etcd/pki/transition && test ! -e /etc/etcd/pki/member.json; }
  register: _etcd_pending
  check_mode: false
  changed_when: _etcd_pending.rc == 0
  failed_when: false

- name: Take the members over, and end the play if that fails on any
  any_errors_fatal: true
  when: _etcd_pending.rc == 0 and not ansible_check_mode
  block:
    - name: Check that the member has its name from the inventory
      ansible.builtin.shell:
        cmd: set -o pipefail && etcd config show | awk '$1 == "name" { print $2 }'
        executable: /bin/bash
      register: _etcd_member_name
      changed_when: false

    - name: Refuse another name, which later runs would not find
      ansible.builtin.assert:
        that: _etcd_member_name.stdout == etcd_name
        fail_msg: This host's member is named {{ _etcd_member_name.stdout }}. Set etcd_name to that name.
        quiet: true

    # Also among the hosts that --limit leaves out.
    - name: Find the members that have the CA keys
      ansible.builtin.command: test -e /etc/etcd/pki-issuer/ca/client-ca.key
      delegate_to: "{{ item }}"
      loop: "{{ _etcd_members }}"
      register: _etcd_candidates
      ignore_unreachable: true
      changed_when: false
      failed_when: false

    - name: Take the first member over
      ansible.builtin.command:
        argv: "{{ ['etcd', 'init', '--yes'] + (['--old-ca-key', etcd_old_ca_key] if etcd_old_ca_key else []) }}"
        expand_argument_vars: false
      changed_when: true
      when: inventory_hostname == _etcd_first

    - name: Take the other members over, one at a time
      ansible.builtin.include_tasks: admit.yml
      vars:
        _etcd_issuers: [{ item: "{{ _etcd_first }}" }]
        _etcd_command: [join]
        _etcd_token_flags: [--role=member, --can-issue, --name, "{{ etcd_name }}"]
      when: inventory_hostname != _etcd_first
