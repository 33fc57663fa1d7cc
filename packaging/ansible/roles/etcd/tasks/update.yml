---
- name: Update a member, and end the play if that fails
  any_errors_fatal: true
  vars:
    _etcd_dry_run: false
  block:
    # The strategy "free" would update all members at once. Ansible refuses this module under it.
    - name: Begin with {{ etcd_turn }}
      ansible.builtin.pause:
        seconds: 1

    - name: Check that the cluster can spare the member
      ansible.builtin.import_tasks: health.yml

    - name: Install the package, which restarts the member
      ansible.builtin.import_tasks: package.yml

    - name: Write the settings
      ansible.builtin.import_tasks: settings.yml

    - name: Restart the member with its new settings
      ansible.builtin.systemd_service:
        name: etcd.service
        state: restarted
      when: _etcd_needs_restart

    - name: Check that the member is back
      ansible.builtin.import_tasks: health.yml
