---
# Nothing here waits for health, which needs a majority of migrated members.
- name: Replace the Go etcd, and end the play if that fails
  any_errors_fatal: true
  block:
    # The strategy "free" would stop all members at once. Ansible refuses this module under it.
    - name: Begin with {{ etcd_turn }}
      ansible.builtin.pause:
        seconds: 1

    # The member is down between the two commands, so they are one task, and the package does not repeat the check.
    # A purge would delete the data.
    - name: Exchange Debian's packages # noqa: command-instead-of-module
      ansible.builtin.shell: >-
        apt-get remove --yes etcd-server etcd-client && apt-get install --yes {{ _etcd_package_name | quote }}
      environment:
        REPLACE_GO_ETCD: unchecked
        DEBIAN_FRONTEND: noninteractive
      changed_when: true
      when: _etcd_has_apt

    - name: Update the rpm
      ansible.builtin.package:
        name: "{{ _etcd_package_name }}"
        state: "{{ _etcd_newer_state }}"
      environment:
        REPLACE_GO_ETCD: unchecked
      when: not _etcd_has_apt

    - name: Wait until the member serves, or is ready to convert # noqa: command-instead-of-module
      ansible.builtin.command: systemctl show --property=StatusText etcd.service
      register: _etcd_status
      until: _etcd_status.stdout is match('StatusText=(serving|ready to convert)')
      retries: "{{ etcd_timeout }}"
      delay: 1
      changed_when: false
