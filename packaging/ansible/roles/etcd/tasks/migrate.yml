---
- name: Migrate the members, and end the play if that fails on any
  any_errors_fatal: true
  block:
    - name: Check that the migration is wanted
      ansible.builtin.assert:
        that: etcd_migrate | bool
        fail_msg: This host has the Go etcd. To replace it and keep its data and settings, set etcd_migrate to true.
        quiet: true

    - name: Check every host before any member stops
      ansible.builtin.import_tasks: preflight.yml
      when: not ansible_check_mode

    - name: Replace one member at a time
      ansible.builtin.include_tasks: turn.yml
      vars:
        _etcd_turn_tasks: replace.yml
      loop: "{{ _etcd_members }}"
      loop_control:
        loop_var: etcd_turn
      when: not ansible_check_mode
