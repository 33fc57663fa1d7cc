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
      ansible.builtin.include_tasks: "{{ 'others.yml' if _etcd_is_suspect else 'health.yml' }}"

    # A later run judges the member by the same findings, so it cannot carry a harmful change to the next member.
    - name: Note the critical findings from before the update
      ansible.builtin.copy:
        dest: "{{ _etcd_update_note }}"
        content: "{{ ([] if _etcd_is_suspect else _etcd_critical) | to_json }}"
        force: false
        mode: "0600"

    - name: Read that note
      ansible.builtin.slurp:
        src: "{{ _etcd_update_note }}"
      register: _etcd_noted

    - name: Install the package, which restarts the member
      ansible.builtin.import_tasks: package.yml

    - name: Write the settings
      ansible.builtin.import_tasks: settings.yml

    - name: Restart the member with its new settings
      ansible.builtin.systemd_service:
        name: etcd.service
        state: restarted
      when: _etcd_needs_restart

    - name: Check that the member is back, and that the update has done no harm
      ansible.builtin.import_tasks: health.yml
      vars:
        _etcd_known_findings: "{{ _etcd_noted.content | b64decode | from_json }}"

    - name: Delete the note
      ansible.builtin.file:
        path: "{{ _etcd_update_note }}"
        state: absent
