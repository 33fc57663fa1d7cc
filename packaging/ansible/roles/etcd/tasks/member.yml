---
- name: Write the settings of a member that does not run
  ansible.builtin.import_tasks: settings.yml
  vars:
    _etcd_dry_run: "{{ ansible_check_mode }}"
  when: not _etcd_is_running

- name: Give a migrated member mutual TLS
  ansible.builtin.include_tasks: take_over.yml
  when: etcd_mutual_tls | length > 0

- name: See whether the member has the unit and the certificates that it had with the Go etcd
  ansible.builtin.shell: "{{ _etcd_old_unit_test }}" # noqa: command-instead-of-shell
  register: _etcd_old_unit
  check_mode: false
  changed_when: false
  failed_when: false

- name: Find the client URLs of a migrated member, which may not listen on localhost
  ansible.builtin.shell:
    cmd: set -o pipefail && {{ _etcd_show_urls }}
    executable: /bin/bash
  register: _etcd_urls
  check_mode: false
  changed_when: false
  when: _etcd_is_migrated

- name: Start a migrated member
  ansible.builtin.systemd_service:
    name: etcd.service
    state: started
  when: _etcd_is_migrated

- name: Start the member if it is enrolled
  ansible.builtin.import_tasks: enrolled.yml
  vars:
    _etcd_wanted_name: "{{ etcd_name }}"
    _etcd_flags: [--now]
  when: not _etcd_is_migrated

- name: Make the host a member
  ansible.builtin.include_tasks: enrol.yml
  when: _etcd_needs_token and not ansible_check_mode

- name: Find out what a running member lacks
  when: _etcd_is_running
  vars:
    _etcd_dry_run: true
  block:
    - name: Compare the package
      ansible.builtin.import_tasks: package.yml

    - name: Compare the settings, unless only the new package may know them
      ansible.builtin.import_tasks: settings.yml
      when: _etcd_package is not changed

    - name: See whether an earlier update has failed here
      ansible.builtin.stat:
        path: "{{ _etcd_update_note }}"
      register: _etcd_earlier_update

    - name: See whether the member serves
      ansible.builtin.command: etcdctl member list
      environment: "{{ _etcd_environment }}"
      register: _etcd_served
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Note whether the member must restart, and whether it is in doubt
      ansible.builtin.set_fact:
        _etcd_is_outdated: "{{ _etcd_package is changed or _etcd_needs_restart or _etcd_earlier_update.stat.exists }}"
        _etcd_is_suspect: "{{ _etcd_earlier_update.stat.exists or _etcd_served.rc != 0 }}"
      changed_when: _etcd_is_outdated

- name: Update one member at a time, beginning with those in doubt
  ansible.builtin.include_tasks: turn.yml
  vars:
    _etcd_turn_tasks: update.yml
  loop: "{{ _etcd_suspects + _etcd_members | reject('in', _etcd_suspects) | list }}"
  loop_control:
    loop_var: etcd_turn
  when: _etcd_is_running and _etcd_is_outdated and not ansible_check_mode

- name: Check the result
  when: not ansible_check_mode
  block:
    - name: Check the cluster's health
      ansible.builtin.import_tasks: health.yml

    - name: Check that the hosts are one cluster
      ansible.builtin.assert:
        that: _etcd_lists | map('from_json') | map(attribute='header.cluster_id') | unique | length == 1
        fail_msg: The hosts of the group {{ etcd_group }} are in different clusters. Compare `etcdctl member list` on them.
        quiet: true
      vars:
        _etcd_lists: >-
          {{ ansible_play_batch | intersect(_etcd_members) | map('extract', hostvars, ['_etcd_listed', 'stdout']) | list }}

    - name: Delete the prepared token
      ansible.builtin.include_tasks: spent.yml
      when: etcd_prepared_dir | length > 0
