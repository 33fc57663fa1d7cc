---
- name: Look for the cluster
  ansible.builtin.import_tasks: issuers.yml
  vars:
    _etcd_hosts: >-
      {{ _etcd_members | difference(
           ansible_play_batch | map('extract', hostvars) | selectattr('_etcd_enrolled.rc', 'defined')
           | selectattr('_etcd_enrolled.rc', 'eq', 1) | map(attribute='inventory_hostname') | list) }}

# etcd bootstraps only while all prepared machines are waiting, so silent members cause no second cluster.
- name: Form a new cluster
  when: _etcd_issuers | length == 0
  vars:
    _etcd_token_file: "{{ lookup('ansible.builtin.first_found', [etcd_prepared_dir ~ '/' ~ etcd_name ~ '.token'], errors='ignore') }}"
  block:
    - name: Check that the host has a prepared token
      ansible.builtin.assert:
        that: etcd_prepared_dir | length > 0 and _etcd_token_file is truthy
        fail_msg: >-
          No host of the group {{ etcd_group }} runs a serving member and has the CA keys, and etcd_prepared_dir has no {{ etcd_name }}.token.
          If the cluster exists, run `etcdctl doctor` on a member. For a new cluster, run `etcd prepare`.
        quiet: true

    - name: Join with the prepared token
      ansible.builtin.import_tasks: join.yml
      vars:
        _etcd_command: [join, --now]
        _etcd_token: "{{ lookup('ansible.builtin.file', _etcd_token_file) }}"

# Lost members come first, because none can be added while another is down.
- name: Replace a lost member
  ansible.builtin.include_tasks: admit.yml
  vars:
    _etcd_command: "{{ ['rejoin'] + _etcd_member_flags }}"
    _etcd_token_flags: "{{ _etcd_member_token_flags }}"
  when: _etcd_issuers | length > 0 and _etcd_is_listed

- name: Add a member
  ansible.builtin.include_tasks: admit.yml
  vars:
    _etcd_command: "{{ ['join'] + _etcd_member_flags }}"
    _etcd_token_flags: "{{ _etcd_member_token_flags }}"
  when: _etcd_issuers | length > 0 and not _etcd_is_listed
